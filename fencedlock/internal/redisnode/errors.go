package redisnode

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// classify converts a go-redis error to a TransientError, ConfigError or ReplyError.
func (n *Node) classify(err error) error {
	if transient, ok := errors.AsType[*backend.TransientError](err); ok {
		return transient
	}
	if config, ok := errors.AsType[*backend.ConfigError](err); ok {
		return config
	}
	if reply, ok := errors.AsType[*backend.ReplyError](err); ok {
		return reply
	}
	_, isReply := errors.AsType[redis.Error](err)
	switch {
	case err == redis.Nil: //nolint:errorlint // a wrapped one is from a sentinel, see notSent
		return &backend.ReplyError{Reply: "nil"}
	case isReply && !errors.Is(err, redis.Nil):
		return n.classifyRefusal(err)
	case strings.HasPrefix(err.Error(), "redis: can't parse"):
		return &backend.ReplyError{Reply: "not a string"}
	}
	// Unless the client came from cloneClient, go-redis may have retried. An earlier attempt may
	// then have sent the command, even if err says that the last one did not.
	return &backend.TransientError{Err: err, MaybeApplied: !n.cloned || !notSent(err), ClientClosed: errors.Is(err, redis.ErrClosed)}
}

// notSent reports whether err proves that the command was never sent, because there was no
// connection:
//
//   - The dial or the TLS handshake failed.
//   - No sentinel answered, or the sentinel does not know the primary (redis.Nil).
//   - The pool returned one of its errors, or the context ended while waiting.
//
// A timeout on an open socket proves nothing, even if it matches a context error.
func notSent(err error) bool {
	if errors.Is(err, redis.Nil) || noSentinel(err) || refusedTLS(err) {
		return true
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op == "dial"
	}
	return !errors.Is(err, os.ErrDeadlineExceeded) &&
		(errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) ||
			errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted) || errors.Is(err, redis.ErrClosed))
}

// refusedTLS reports whether TLS failed because one side rejects the other, or does not speak TLS.
// These failures, even a rejected client certificate, occur before go-redis sends our command.
func refusedTLS(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return true
	}
	plain, ok := errors.AsType[tls.RecordHeaderError](err)
	_, refused := errors.AsType[*tls.CertificateVerificationError](err)
	return refused || (ok && plain.Conn != nil)
}

// transientCodes identify temporary errors with which Redis refuses to run a command. The last two
// come from WAIT on a primary that is being demoted.
var transientCodes = []string{
	"LOADING", "READONLY", "MOVED", "ASK", "CLUSTERDOWN", "MISCONF", "OOM", "BUSY",
	"MASTERDOWN", "TRYAGAIN", "NOREPLICAS", "max number of clients reached",
	"UNBLOCKED", "cannot be used with replica instances",
}

const needRights = "the Redis user needs the commands evalsha, eval, get, set, incr, incrby, del, pttl, pexpire, " +
	"llen, lpop, lpos, lrem, lset, rpush, publish, subscribe and ping on the keys and channels <prefix>*, and what docs/redis.md adds for its client"

// permanentCodes mark refusals that only a change of configuration cures.
var permanentCodes = []struct{ code, need string }{
	{"NOPERM", needRights},
	{"user executing the script", needRights},
	{"WRONGTYPE", "a key of the lock must hold a string, it holds another type"},
	{"unknown command", "Redis needs the commands evalsha and eval"},
	{"CROSSSLOT", "the keys of one resource must be in one Cluster slot"},
}

// permanentPhrases identify the permanent errors that have no error code.
var permanentPhrases = []string{
	"protected mode", "db index is out of range", "select is not allowed", "client names cannot contain",
	"acl failure", "unknown redis command", "unknown subcommand", "unsupported command", "command is not allowed",
	"error compiling script", "appendonly is disabled",
}

const (
	needPassword = "the Redis client needs a password"
	needLogin    = "the Redis client needs the right user name and password"
)

// loginRefusals are substrings of Redis' authentication errors. The protocol error is listed
// because Redis sends it instead of NOAUTH if the command has more than ten arguments.
var loginRefusals = []struct{ phrase, need string }{
	{"NOAUTH", needPassword},
	{"Protocol error: unauthenticated", needPassword},
	{"WRONGPASS", needLogin},
	{"invalid password", needLogin},
	{"without any password configured", needLogin},
	{"no password is set", needLogin},
}

// LoginError says that Redis refused a login that has worked before. It is treated as transient,
// because a password rotation or an ACL reload may be in progress.
type LoginError struct {
	Need string
	Err  error
}

func (e *LoginError) Error() string { return e.Need + ": " + e.Err.Error() }
func (e *LoginError) Unwrap() error { return e.Err }

// asLoginError returns a LoginError if reply is an authentication failure, and nil otherwise.
func asLoginError(reply error) *LoginError {
	for _, r := range loginRefusals {
		if strings.Contains(reply.Error(), r.phrase) {
			return &LoginError{Need: r.need, Err: reply}
		}
	}
	return nil
}

// classifyRefusal classifies an error reply. Once a login has worked, a refused login is
// transient: passwords are rotated and ACLs reloaded while clients run.
func (n *Node) classifyRefusal(reply error) error {
	switch login := asLoginError(reply); {
	case login == nil:
		return classifyReply(reply)
	case n.loggedIn.Load():
		return &backend.TransientError{Err: login, Replied: true}
	default:
		return &backend.ConfigError{Need: login.Need, Err: reply}
	}
}

// classifyReply classifies an error reply by its error code, such as NOPERM. It searches the whole
// message: Redis before 7 puts the code at the end of a script's error, and some services put ERR
// in front.
func classifyReply(err error) error {
	words := strings.FieldsFunc(err.Error(), func(r rune) bool { return !unicode.IsLetter(r) })
	text := " " + strings.Join(words, " ") + " "
	hasCode := func(code string) bool { return strings.Contains(text, " "+code+" ") }
	for _, c := range permanentCodes {
		if hasCode(c.code) {
			return &backend.ConfigError{Need: c.need, Err: err}
		}
	}
	if slices.ContainsFunc(transientCodes, hasCode) {
		return &backend.TransientError{Err: err, Replied: true}
	}
	if slices.ContainsFunc(permanentPhrases, func(p string) bool { return strings.Contains(strings.ToLower(err.Error()), p) }) {
		return &backend.ConfigError{Need: "Redis must run the scripts, it refuses", Err: err}
	}
	// An unknown error may come from a proxy that has already forwarded the command.
	return &backend.TransientError{Err: err, Replied: true, MaybeApplied: true}
}

func isNoScript(err error) bool { return err != nil && strings.Contains(err.Error(), "NOSCRIPT") }

// isReadOnly reports whether a replica has refused a write. For a write in a script, Redis 6.2 puts
// "-READONLY" in the middle of the error message.
func isReadOnly(err error) bool {
	if err == nil {
		return false
	}
	return strings.HasPrefix(err.Error(), "READONLY") || strings.Contains(err.Error(), " -READONLY ")
}

// isTimeout reports whether err is from waiting too long for a connection or a reply.
func isTimeout(err error) bool {
	e, ok := errors.AsType[net.Error](err)
	return (ok && e.Timeout()) || errors.Is(err, redis.ErrPoolTimeout)
}
