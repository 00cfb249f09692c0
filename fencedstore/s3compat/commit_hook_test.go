package s3compat_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

// Client middleware, such as a tracer, panics after the commit was applied. The Store must not
// delete the uploaded value.
func TestPanicInTheClientKeepsWhatWasCommitted(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s, h := s3test.OpenHooked(t, srv, &s3compat.Options{Prefix: "p"})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	h.Put = func(*s3.PutObjectInput) func(error) error { return func(error) error { panic("tracer") } }
	s3test.Panicked(t, func() {
		_ = s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", bytes.NewReader(s3test.Pattern(50_000)), nil)
	})
	s3test.WantValue(t, s3test.Open(t, srv, &s3compat.Options{Prefix: "p"}), "k", s3test.Pattern(50_000))
}

// An HTTP client with its own retries reports only its last error. So a dial error does not prove
// that the write was never sent.
func TestFailureToDialAfterARequestWasSentIsUnknown(t *testing.T) {
	t.Parallel()
	s, h := s3test.OpenHooked(t, s3test.NewFake(t), &s3compat.Options{Prefix: "p", SettleTimeout: s3test.Briefly})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	h.Put = func(*s3.PutObjectInput) func(error) error {
		return func(error) error { return &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED} }
	}
	err := s.Put(t.Context(), s3test.By(s3test.Alice, 5), "k", strings.NewReader("v"), nil)
	s3test.WantErr(t, "put", err, fencedstore.ErrUnknownOutcome)
}

func TestFailedTLSHandshakeIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s, h := s3test.OpenHooked(t, srv, &s3compat.Options{Prefix: "p", SettleTimeout: s3test.Briefly})
	f := s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	untrusted.StartTLS()
	defer untrusted.Close()
	h.Client = srv.Via(untrusted.URL).Client()
	err := s.Put(t.Context(), f, "k", strings.NewReader("v"), nil)
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want a plain error of the certificate", err)
	}
}
