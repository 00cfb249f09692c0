package manual_test

import (
	"context"
	"errors"
	"os"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests run the manual's samples with a crash or a slow job.

func TestGracePeriodBeginsWithTheShutdown(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	const grace = 10 * time.Second
	b := newBank(t)
	ctx, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	err := saveWithGrace(ctx, b.locker, func(ctx context.Context) error {
		<-time.After(grace / 10)
		signalled := time.Now()
		shutDown()
		testenv.Eventually(t, time.Minute, "the work is cancelled", func() bool { return ctx.Err() != nil })
		if got := time.Since(signalled); got < grace {
			t.Errorf("the work had %v after the signal, want %v", got, grace)
		}
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}

// createJobs runs the SQL from docs/jobs.md that creates the jobs table and inserts one job.
func (b bank) createJobs(t *testing.T) {
	t.Helper()
	page, err := os.ReadFile("../../docs/jobs.md")
	must(t, err)
	_, err = b.pool.Exec(t.Context(), string(regexp.MustCompile("CREATE TABLE jobs[^`]*").Find(page)))
	must(t, err)
}

// crashAtFirstJob is a pgx tracer that simulates a crash by ending the goroutine that runs job 1.
type crashAtFirstJob struct{}

func (crashAtFirstJob) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if strings.HasPrefix(query.SQL, "INSERT INTO fee") && query.Args[0] == int64(1) {
		runtime.Goexit()
	}
	return ctx
}

func (crashAtFirstJob) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestJobThatCrashesItsWorkerSparesTheOthers(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	b := newBank(t)
	b.createJobs(t)
	_, err := b.pool.Exec(ctx, "INSERT INTO jobs (account) SELECT generate_series(11, 19)")
	must(t, err)
	config := b.pool.Config()
	config.ConnConfig.Tracer = crashAtFirstJob{}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	must(t, err)
	defer pool.Close()

	for range 7 {
		var worker sync.WaitGroup
		worker.Go(func() {
			if err := workOffFees(ctx, pool); err != nil {
				t.Error(err)
			}
		})
		worker.Wait()
		// Expire the crashed worker's leases, so that the next worker retries its jobs.
		_, err := b.pool.Exec(ctx, "UPDATE jobs SET due = due - interval '1 minute'")
		must(t, err)
	}
	var fees, attempts int
	must(t, b.pool.QueryRow(ctx, "SELECT (SELECT count(*) FROM fee), attempt FROM jobs WHERE id = 1").Scan(&fees, &attempts))
	if fees != 9 || attempts != 5 {
		t.Errorf("got %d fees and %d attempts of the bad job, want 9 and 5", fees, attempts)
	}
}
