package pgguard

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

func TestLookupThatKeepsFailingEnds(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name      string
		err       error
		cancelAt  int // the attempt during which the context ends
		wantCalls int
	}{
		{name: "the server refuses", err: &pgconn.PgError{Severity: "ERROR", Code: pgerr.CodePrivilege}, cancelAt: 2, wantCalls: 1},
		{name: "the context ends", err: io.ErrUnexpectedEOF, cancelAt: 2, wantCalls: 2},
		{name: "all connections are dead", err: io.ErrUnexpectedEOF, cancelAt: maxLookups + 1, wantCalls: maxLookups},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		calls := 0
		g := Guarder{LookUp: func(context.Context, []fencedstore.Fence) ([]bool, error) {
			calls++
			if calls == c.cancelAt {
				cancel()
			}
			return nil, c.err
		}}
		_, err := g.lookUpWithRetry(ctx, nil)
		cancel()
		if !errors.Is(err, c.err) || calls != c.wantCalls {
			t.Errorf("%s: got %v after %d calls, want %v after %d", c.name, err, calls, c.err, c.wantCalls)
		}
	}
}
