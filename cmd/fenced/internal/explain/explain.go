// Package explain turns library and server errors into messages for an operator, and suggests
// remedies.
package explain

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/lockerr"
	"github.com/fenced-go/fenced/internal/phrase"
	"github.com/fenced-go/fenced/internal/remedy"
)

var (
	// ErrRedisUnusable marks the failure of the command's first request to Redis.
	ErrRedisUnusable = errors.New("cannot use Redis")
	// ErrSentinel means that the address of a sentinel was given as the address of a Redis.
	ErrSentinel = errors.New("the Redis address is a sentinel's, and names no primary")
	// ErrUnknownMaster means that master_name in the address is wrong.
	ErrUnknownMaster = errors.New("the sentinels know no primary of that name")
)

// noSentinel is the prefix of the error that go-redis returns if no sentinel gives it a primary's
// address.
const noSentinel = "redis: all sentinels"

// Text returns the message of err for an operator. It refers to an invalid argument by its flag,
// such as --redis, and shortens pgx's connection errors.
func Text(err error) string {
	text := err.Error()
	if bad, ok := errors.AsType[*fencedstore.ArgumentError](err); ok {
		text = strings.Replace(text, bad.Error(), withFlagName(*bad).Error(), 1)
	}
	// pgx lists an error for each connection attempt. If one error came from Postgres itself, drop
	// those that only distract from it, such as a failed TLS negotiation.
	if connect, ok := errors.AsType[*pgconn.ConnectError](err); ok && isPgError(connect) {
		for _, attempt := range causes(connect.Unwrap()) {
			if _, isNetwork := errors.AsType[net.Error](attempt); !isNetwork && !isPgError(attempt) {
				text = strings.Replace(text, attempt.Error(), "", 1)
			}
		}
	}
	return text
}

// withFlagName renames a parameter of the library to the flag or argument that the operator has typed.
func withFlagName(bad fencedstore.ArgumentError) error {
	switch {
	case bad.Name == "nodes":
		bad.Name = "--redis"
	case bad.Name == "id":
		bad.Name = "--to"
	case bad.Name == "resource" && bad.Reason == phrase.Empty:
		bad.Name = "NAME"
		bad.Reason += ": is a shell variable unset?"
	}
	return &bad
}

func isPgError(err error) bool { return errors.As(err, new(*pgconn.PgError)) }

// Remedy returns advice on how to fix err, or fallback if the cause of err is not known.
func Remedy(err error, fallback string) string {
	rights, isRights := errors.AsType[*postgres.RightsError](err)
	switch {
	case err == nil:
		return fallback
	case isRights:
		return strings.TrimPrefix(rights.Error(), postgres.ErrRights.Error()+": ")
	case errors.Is(err, postgres.ErrSchema):
		return "run fenced migrate up as the schema's owner"
	case errors.Is(err, postgres.ErrReadOnly):
		return "connect to the primary"
	case isUntrustedRedis(err):
		return trustRedis
	case RedisSaid(err, "OOM "):
		return "in Redis, " + remedy.RedisMemory
	case RedisSaid(err, "MISCONF"):
		return "Redis cannot write to its disk: read its log, then free space or correct the folder's rights"
	case RedisSaid(err, "WRONGPASS"), RedisSaid(err, "NOAUTH"), RedisSaid(err, "NOPERM"):
		return "check the Redis user's password and rights on every server: Redis does not replicate users"
	case RedisSaid(err, "NOREPLICAS"):
		return "give the primary as many replicas as min-replicas-to-write demands, also after a failover"
	case RedisSaid(err, "READONLY"):
		return "connect to the primary of Redis, not to a replica"
	case errors.Is(err, lockerr.ErrQuarantined):
		return "a node that restarts empty does not vote for one TTL: wait that long before the next restart, or let all nodes sync every write and pass --quorum-persist"
	case hasCause(err, isStatementPooling):
		return "set pool_mode = transaction in the pooler"
	case errors.Is(err, lockerr.ErrLateClaim):
		return "check that Postgres answers, and that the standbys of synchronous_standby_names are up: a commit waits for them"
	case errors.Is(err, ErrSentinel):
		return "add ?master_name=NAME to the address; SENTINEL MASTERS lists the names"
	case errors.Is(err, ErrUnknownMaster):
		return "correct master_name in the address; SENTINEL MASTERS lists the names"
	}
	return fallback
}

const trustRedis = "pass the server's CA certificate with --redis-ca, and use a host name that the certificate has; " +
	"if the provider offers no CA, add ?skip_verify=true to the address, which checks no certificate"

// isUntrustedRedis reports whether the certificate of a Redis could not be verified.
func isUntrustedRedis(err error) bool {
	fromRedis := errors.Is(err, ErrRedisUnusable) || errors.Is(err, fencedlock.ErrUnavailable)
	return fromRedis && hasCause(err, func(cause error) bool { return errors.As(cause, new(*tls.CertificateVerificationError)) })
}

// hasCause reports whether match returns true for err or for any error that err wraps.
func hasCause(err error, match func(error) bool) bool {
	return err != nil && (match(err) || slices.ContainsFunc(causes(err), func(cause error) bool { return hasCause(cause, match) }))
}

// causes returns the errors that err directly wraps. For a QuorumError it includes the nodes'
// permanent errors, which errors.As does not see.
func causes(err error) (below []error) {
	switch e := err.(type) { //nolint:errorlint // it walks the tree itself
	case *fencedlock.QuorumError:
		for _, node := range e.Nodes {
			below = append(below, node.Err)
		}
	case interface{ Unwrap() []error }:
		below = e.Unwrap()
	case interface{ Unwrap() error }:
		below = []error{e.Unwrap()}
	}
	return below
}

// RedisSaid reports whether err wraps a Redis error reply that contains the given text. It searches
// the whole message, because a reply may be quoted in the middle of a Lua error or of go-redis's
// Sentinel error.
func RedisSaid(err error, words string) bool {
	return hasCause(err, func(cause error) bool {
		_, isReply := cause.(redis.Error) //nolint:errorlint // hasCause unwraps
		hasReplies := isReply || strings.HasPrefix(cause.Error(), noSentinel)
		return hasReplies && strings.Contains(cause.Error(), words)
	})
}

// isStatementPooling reports whether PgBouncer refused a request because of pool_mode = statement.
// It matches the message, because all PgBouncer errors share one code.
func isStatementPooling(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.Contains(pgErr.Message, "statement pooling mode")
}

// AsUnknownMaster returns [ErrUnknownMaster] if err shows that the sentinels do not know the primary's
// name, which go-redis misreports as "unreachable". Otherwise it returns err.
func AsUnknownMaster(err error) error {
	if strings.Contains(err.Error(), noSentinel) && RedisSaid(err, redis.Nil.Error()) {
		return ErrUnknownMaster
	}
	return err
}
