package demo

import (
	"context"
	"io"
	"log"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedstore"
)

// newBucket is a bucket on a server of the test's own.
func newBucket(t *testing.T) (addr string) {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket("tests"); err != nil {
		t.Fatal(err)
	}
	quiet := gofakes3.WithLogger(gofakes3.StdLog(log.New(io.Discard, "", 0)))
	srv := httptest.NewServer(gofakes3.New(backend, quiet).Server())
	t.Cleanup(srv.Close)
	return strings.Replace(srv.URL, "http://", "http://any:secret@", 1) + "/tests"
}

// newFiles are the files of a holder of the night, with its context.
func newFiles(t *testing.T, unsafe bool) (context.Context, files) {
	t.Helper()
	addr := newBucket(t)
	f, err := openFiles(t.Context(), addr, unsafe)
	if err != nil {
		t.Fatal(err)
	}
	fence := fencedstore.Fence{Resource: ledgerResource, ID: 1, Holder: "h"}
	if fenced, ok := f.(fencedFiles); ok {
		if err := fenced.store.Claim(t.Context(), fence); err != nil {
			t.Fatal(err)
		}
	}
	return fencedstore.NewContext(t.Context(), fence), f
}

// The audit counts what is wrong; a statement that nobody has written is.
func TestStatementThatIsMissingIsWrong(t *testing.T) {
	t.Parallel()
	for name, unsafe := range map[string]bool{"fenced": false, "plain": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, f := newFiles(t, unsafe)
			billed := []service.Invoice{{AccountID: 1, Night: night, Amount: 10}, {AccountID: 2, Night: night, Amount: 20}, {AccountID: 3, Night: night, Amount: 30}}
			for account, text := range map[int64]string{1: statement(billed[0]), 2: "something else"} {
				if err := f.write(ctx, account, text); err != nil {
					t.Fatal(err)
				}
			}
			if wrong, err := wrongStatements(ctx, billed, f); err != nil || wrong != 2 {
				t.Errorf("got %d wrong, %v, want the one that differs and the one that is missing", wrong, err)
			}
			ended, cancel := context.WithCancel(ctx)
			cancel()
			if _, err := wrongStatements(ended, billed, f); err == nil {
				t.Error("statements that cannot be read: got no error")
			}
		})
	}
}
