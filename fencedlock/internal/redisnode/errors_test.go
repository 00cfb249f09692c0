package redisnode

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// expired wraps an error so that it also matches context.DeadlineExceeded, as go-redis does for
// some socket timeouts.
type expired struct{ error }

func (e expired) Is(target error) bool { return target == context.DeadlineExceeded }
func (e expired) Unwrap() error        { return e.error }

// classify may report "not sent" only if the command cannot have reached Redis. A wrong "not sent"
// skips the cleanup, and leaves a lock behind.
func TestOnlyWhatNeverReachedASocketWasNotSent(t *testing.T) {
	t.Parallel()
	timeout := func(op string) error { return &net.OpError{Op: op, Err: os.ErrDeadlineExceeded} }
	for _, c := range []struct {
		err error
		ran bool
	}{
		{context.Canceled, false},
		{fmt.Errorf("waiting: %w", context.DeadlineExceeded), false},
		{redis.ErrPoolTimeout, false},
		{redis.ErrClosed, false},
		{timeout("dial"), false},
		{expired{timeout("dial")}, false},
		{timeout("read"), true},
		{timeout("write"), true},
		{expired{timeout("read")}, true},
		{expired{os.ErrDeadlineExceeded}, true}, // from a net.Conn that is not a socket
		{net.ErrClosed, true},
		{fmt.Errorf("redis: all sentinels specified in configuration are unreachable: %w", timeout("read")), false},
		{fmt.Errorf("asking the sentinels: %w", redis.Nil), false},
		{&tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}, false},
		{tls.RecordHeaderError{Msg: "this is no TLS", Conn: &net.TCPConn{}}, false},
		{tls.RecordHeaderError{Msg: "this is not any more"}, true},
		{&net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}, false},
		{errors.New("EOF"), true},
	} {
		own, others := (&Node{cloned: true}).classify(c.err), (&Node{}).classify(c.err)
		if !backend.IsTransient(own) || backend.MaybeApplied(own) != c.ran {
			t.Errorf("%v: it may have run: %v, want %v", c.err, !c.ran, c.ran)
		}
		if !backend.IsTransient(others) || !backend.MaybeApplied(others) {
			t.Errorf("%v, of a client that may have sent it before: it cannot have run", c.err)
		}
	}
}
