package rehearsal

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/lockerr"
)

// Outcome is the verdict of an [Event].
type Outcome string

// The outcomes.
const (
	Info    Outcome = "info" // a line of the timeline, without a verdict
	Passed  Outcome = "passed"
	Skipped Outcome = "skipped"
	Warning Outcome = "warning" // costs work, but breaks no guarantee
	Failed  Outcome = "failed"
	Unknown Outcome = "unknown" // an error prevented the verdict
)

// Event is one line of the report. Its JSON is the command's output.
type Event struct {
	Time    time.Time `json:"time"`
	Name    string    `json:"name"`
	Outcome Outcome   `json:"outcome"`
	// Subject is what an outage is about: a server, or the jobs.
	Subject string `json:"subject,omitempty"`
	Text    string `json:"text"`
	Remedy  string `json:"remedy,omitempty"`
	// TookMS is the length of a takeover or an outage.
	TookMS int64 `json:"took_ms,omitempty"`
	// EnoughTTLMS is a TTL with which a lock outlasts the longest outage, whenever that begins.
	EnoughTTLMS int64 `json:"enough_ttl_ms,omitempty"`
}

// violation is a guarantee that did not hold.
type violation struct{ text, remedy string }

func (v *violation) Error() string { return v.text }

// eventOf turns the error of a step into its verdict.
func eventOf(name string, err error) Event {
	if v, ok := errors.AsType[*violation](err); ok {
		return Event{Name: name, Outcome: Failed, Text: v.text, Remedy: v.remedy}
	}
	return Event{Name: name, Outcome: Unknown, Text: TextOf(err), Remedy: RemedyFor(err, runCheck)}
}

// TextOf returns the text of err. If Postgres has refused a connection, it leaves out pgx's other
// attempts that reached a server, such as one with TLS.
func TextOf(err error) string {
	text := err.Error()
	if connect, ok := errors.AsType[*pgconn.ConnectError](err); ok && isAnswer(connect) {
		for _, attempt := range causes(connect.Unwrap()) {
			if _, isNetwork := errors.AsType[net.Error](attempt); !isNetwork && !isAnswer(attempt) {
				text = strings.Replace(text, attempt.Error(), "", 1)
			}
		}
	}
	return text
}

func isAnswer(err error) bool { return errors.As(err, new(*pgconn.PgError)) }

// Unreachable is the verdict of a rehearsal for which Config.OpenRedis could not reach Redis.
func Unreachable(err error) Event {
	err = explainSentinels(err)
	return Event{
		Time: time.Now(), Name: "setup", Outcome: Unknown, Text: err.Error(),
		Remedy: RemedyFor(err, "check the address, and that the server runs"),
	}
}

// rounded is d as people read it.
func rounded(d time.Duration) time.Duration {
	if d < time.Second {
		return max(d.Round(time.Millisecond), time.Millisecond)
	}
	return d.Round(10 * time.Millisecond)
}

const (
	runCheck = "run fenced check"
	// noSentinel begins go-redis's error when no sentinel has named a primary.
	noSentinel = "redis: all sentinels"
)

var (
	// ErrRedisUnusable marks the failure of the command's first request to Redis.
	ErrRedisUnusable = errors.New("cannot use Redis")

	errSentinel      = errors.New("the Redis address is a sentinel's, and names no primary")
	errUnknownMaster = errors.New("the sentinels know no primary of that name")
)

// RemedyFor returns fallback if the cause of err is not known.
func RemedyFor(err error, fallback string) string {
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
	case IsUntrustedRedis(err):
		return TrustRedis
	case redisSaid(err, "OOM "):
		return "free memory in Redis, or raise maxmemory"
	case redisSaid(err, "WRONGPASS"), redisSaid(err, "NOAUTH"), redisSaid(err, "NOPERM"):
		return "check the Redis user's password and rights on every server: Redis does not replicate users"
	case redisSaid(err, "NOREPLICAS"):
		return "give the primary as many replicas as min-replicas-to-write demands, also after a failover"
	case redisSaid(err, "READONLY"):
		return "connect to the primary of Redis, not to a replica"
	case errors.Is(err, lockerr.ErrQuarantined):
		return "a node that restarts empty does not vote for one TTL: wait that long before the next restart, or let all nodes sync every write and pass --quorum-persist"
	case hasCause(err, isStatementPooling):
		return "set pool_mode = transaction in the pooler"
	case errors.Is(err, lockerr.ErrLateClaim):
		return "check that Postgres answers, and that the standbys of synchronous_standby_names are up: a commit waits for them"
	case errors.Is(err, errSentinel):
		return "add ?master_name=NAME to the address; SENTINEL MASTERS lists the names"
	case errors.Is(err, errUnknownMaster):
		return "correct master_name in the address; SENTINEL MASTERS lists the names"
	}
	return fallback
}

// TrustRedis is the remedy if [IsUntrustedRedis] is true.
const TrustRedis = "pass the server's CA certificate with --redis-ca, and use a host name that the certificate has; " +
	"if the provider offers no CA, add ?skip_verify=true to the address, which checks no certificate"

// IsUntrustedRedis reports whether the certificate of a Redis could not be verified.
func IsUntrustedRedis(err error) bool {
	fromRedis := errors.Is(err, ErrRedisUnusable) || errors.Is(err, fencedlock.ErrUnavailable)
	return fromRedis && hasCause(err, func(cause error) bool { return errors.As(cause, new(*tls.CertificateVerificationError)) })
}

// hasCause reports whether match accepts err or an error below it.
func hasCause(err error, match func(error) bool) bool {
	return err != nil && (match(err) || slices.ContainsFunc(causes(err), func(cause error) bool { return hasCause(cause, match) }))
}

// causes returns the errors right below err. Unlike errors.As, it also sees the nodes of a quorum
// that fail permanently.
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

// redisSaid reports whether a reply in err contains phrase. A script's error has its code in the
// middle, and go-redis keeps the replies of sentinels only as text.
func redisSaid(err error, phrase string) bool {
	return hasCause(err, func(cause error) bool {
		_, isReply := cause.(redis.Error) //nolint:errorlint // hasCause unwraps
		hasReplies := isReply || strings.HasPrefix(cause.Error(), noSentinel)
		return hasReplies && strings.Contains(cause.Error(), phrase)
	})
}

// isStatementPooling reads PgBouncer's message, because all its errors have one code.
func isStatementPooling(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.Contains(pgErr.Message, "statement pooling mode")
}

// explainSentinels corrects go-redis, which calls sentinels unreachable that do not know a name.
func explainSentinels(err error) error {
	if strings.Contains(err.Error(), noSentinel) && redisSaid(err, redis.Nil.Error()) {
		return errUnknownMaster
	}
	return err
}
