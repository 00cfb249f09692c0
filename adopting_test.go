package fenced_test

import (
	"context"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// docs/adopting.md shows RepoError and billAll.

// RepoError is the service's own error type.
type RepoError struct {
	Op  string
	Err error
}

func (e *RepoError) Error() string { return e.Op + ": " + e.Err.Error() }
func (e *RepoError) Unwrap() error { return e.Err }

// billAll goes on after a bad account, but not after the loss of the lock.
func billAll(ctx context.Context, accounts []int64, bill func(context.Context, int64) error) (failed error) {
	for _, account := range accounts {
		if ctx.Err() != nil {
			return errors.Join(failed, context.Cause(ctx))
		}
		err := bill(ctx, account)
		failed = errors.Join(failed, err)
		if errors.Is(err, fencedstore.ErrStale) || errors.Is(err, fencedstore.ErrFenceReused) || errors.Is(err, fencedstore.ErrNotClaimed) {
			break
		}
	}
	return failed
}

func TestBillAllStopsAsTheGuideSays(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]int{
		errors.New("bad account"): 3, fencedstore.ErrStale: 1, fencedstore.ErrFenceReused: 1, fencedstore.ErrNotClaimed: 1,
	} {
		calls := 0
		err := billAll(t.Context(), []int64{1, 2, 3}, func(context.Context, int64) error { calls++; return &RepoError{"bill", cause} })
		if !errors.Is(err, cause) || calls != want {
			t.Errorf("got %v after %d calls, want %v after %d", err, calls, cause, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := billAll(ctx, []int64{1, 2}, func(context.Context, int64) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("an unfinished job got %v, want Canceled", err)
	}
}

func TestBillingTableOwnerCanFollowTheGuide(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("docs/adopting.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(string(page), 2)
	pg := testenv.SharedPostgres(t)
	db := testdb.New(t, pg)
	script := "BEGIN; CREATE ROLE billing_owner; CREATE TABLE invoices (n int); ALTER TABLE invoices OWNER TO billing_owner;" +
		blocks[0][1] + "SET LOCAL ROLE billing_owner;" + blocks[1][1] + "INSERT INTO invoices VALUES (1); ROLLBACK"
	pg.Do(t, db, strings.ReplaceAll(script, "billing_owner", "owner_of_"+db)) // fails the test on an error
}
