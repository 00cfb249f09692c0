package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// This file tests the nightly job with accounts that fail, and what the job logs.

const (
	unfinishedWarning = "WARN fencedlock: a periodic job is not finished"
	accountWarning    = "WARN billing an account has failed"
)

// jobLog has the lines that one job has sent to the default logger.
type jobLog struct {
	mu    sync.Mutex
	lines []string
}

type jobLogKey struct{}

func withJobLog(ctx context.Context) (context.Context, *jobLog) {
	log := new(jobLog)
	return context.WithValue(ctx, jobLogKey{}, log), log
}

// matching returns the lines that contain all the texts.
func (l *jobLog) matching(texts ...string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.lines), func(line string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) })
	})
}

func (l *jobLog) await(t *testing.T, texts ...string) {
	t.Helper()
	testenv.Eventually(t, patience, fmt.Sprintf("the job logs %q", texts), func() bool { return len(l.matching(texts...)) > 0 })
}

// jobLogHandler sends a record to the jobLog of its context, if any, because parallel tests share
// the default logger.
type jobLogHandler struct{ slog.Handler }

func (h jobLogHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return jobLogHandler{h.Handler.WithAttrs(attrs)}
}

func (h jobLogHandler) Handle(ctx context.Context, r slog.Record) error {
	log, ok := ctx.Value(jobLogKey{}).(*jobLog)
	if !ok {
		return h.Handler.Handle(ctx, r)
	}
	words := []string{r.Level.String(), r.Message}
	for attr := range r.Attrs {
		words = append(words, attr.String())
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	log.lines = append(log.lines, strings.Join(words, " "))
	return nil
}

// rendering returns a context that makes render fail with the result of fault.
func rendering(ctx context.Context, fault func(ctx context.Context, account int64) error) context.Context {
	return context.WithValue(ctx, beforeRenderKey{}, fault)
}

func (r replica) attempt(ctx context.Context) error { return r.attemptFor(ctx, tonight) }

func (r replica) attemptFor(ctx context.Context, night string) error {
	return r.locker.Do(ctx, "billing", nil, func(ctx context.Context, f fencedstore.Fence) error {
		return r.billRest(ctx, f, night)
	})
}

func TestAccountsThatAlwaysFailAreLoggedAndTheOthersBilled(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	n.query("ALTER TABLE invoice ADD CHECK (account <> 5); UPDATE account SET fee = NULL WHERE id = 7")
	faults := map[int64]error{2: errors.New("no such font"), 3: fencedstore.ErrUnknownOutcome}
	ctx = rendering(ctx, func(_ context.Context, account int64) error { return faults[account] })
	r := n.newReplica()
	process, log := withJobLog(ctx)
	process, stop := context.WithCancel(process)
	wait := n.start(func() error { return r.billNight(process) })
	log.await(t, unfinishedWarning)
	stop()
	if err := wait(); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	nextNight := nightBefore(due.AddDate(0, 0, 1))
	nextProcess, nextLog := withJobLog(ctx)
	if err := r.attemptFor(nextProcess, nextNight); err == nil {
		t.Error("the next night has succeeded without the bad accounts")
	}
	for night, log := range map[string]*jobLog{tonight: log, nextNight: nextLog} {
		got := n.query("SELECT string_agg(account::text, ' ' ORDER BY account) FROM invoice WHERE night = '" + night + "'")[0][0]
		if want := "1 4 6 8 9 10"; got != want {
			t.Errorf("%s: got invoices for the accounts %q, want %q", night, got, want)
		}
		for account, cause := range map[string]string{"account=2 ": "no such font", "account=3 ": "unknown", "account=5 ": "23514", "account=7 ": "NULL"} {
			if len(log.matching(accountWarning, account, cause)) == 0 {
				t.Errorf("%s: no warning has %q and %q: %q", night, account, cause, log.matching())
			}
		}
	}
}

func TestAccountThatPanicsIsLoggedAndTheOthersBilled(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	ctx, log := withJobLog(rendering(ctx, func(_ context.Context, account int64) error {
		if account == 4 {
			panic("no such font")
		}
		return nil
	}))
	if err := n.newReplica().attempt(ctx); err == nil {
		t.Error("the attempt has succeeded without the account that panics")
	}
	n.wantWritten(9, 9)
	if len(log.matching(accountWarning, "account=4 ", "no such font", "biller_accounts_test.go")) != 1 {
		t.Errorf("got the log %q, want one warning with the account, the panic and its stack", log.matching())
	}
}

// Each stuck account reports its timeout at once, and the test adds up the time that it would take.
func TestThirtyStuckAccountsLeaveTimeForTheOthers(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	n.query("INSERT INTO account SELECT n, 1, 0, '2000-01-01' FROM generate_series(11, 40) n")
	r := n.newReplica()
	var stuckFor time.Duration
	ctx = rendering(context.WithoutCancel(ctx), func(work context.Context, account int64) error {
		if account <= 10 {
			return nil
		}
		deadline, _ := work.Deadline()
		stuckFor += time.Until(deadline)
		return context.DeadlineExceeded
	})
	if err := r.attempt(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want DeadlineExceeded", err)
	}
	if stuckFor <= 0 || stuckFor > r.maxHold/2 {
		t.Errorf("the stuck accounts take %v, want at most half of %v", stuckFor, r.maxHold)
	}
	n.wantWritten(10, 10)
}

func TestAccountThatHangsEndsBeforeTheLockDoes(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	r := n.newReplica()
	ctx = rendering(context.WithoutCancel(ctx), func(work context.Context, account int64) error {
		deadline, ok := work.Deadline()
		if !ok || time.Until(deadline) > r.maxHold/2 {
			t.Errorf("account %d may take until %v, and so use up the attempt", account, deadline)
		}
		if account == 1 {
			return context.DeadlineExceeded
		}
		return nil
	})
	if err := r.attempt(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want DeadlineExceeded", err)
	}
	n.wantWritten(9, 9)
}

// Several stuck accounts can use up MaxHold. Here one account ends each attempt that reaches it.
func TestAccountThatEndsEveryAttemptOnlyDelaysTheOthers(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	r := n.newReplica()
	for range 60 { // each attempt bills an account with a chance of one half
		attempt, stop := context.WithCancel(ctx)
		err := r.attempt(rendering(attempt, func(work context.Context, account int64) error {
			if account == 1 {
				stop()
				<-work.Done()
			}
			return work.Err()
		}))
		stop()
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v, want context.Canceled", err)
		}
	}
	n.wantWritten(9, 9)
}

func TestErrorOfAnAttemptStaysShortIfEveryAccountFails(t *testing.T) {
	t.Parallel()
	const accounts = 1000
	ctx, n := newNightScene(t)
	n.query(fmt.Sprintf("INSERT INTO account SELECT n, 1, 0, '2000-01-01' FROM generate_series(11, %d) n", accounts))
	errDown := errors.New("the renderer is down")
	ctx, log := withJobLog(rendering(ctx, func(context.Context, int64) error { return errDown }))
	err := n.newReplica().attempt(ctx)
	if !errors.Is(err, errDown) || len(err.Error()) > 1000 {
		t.Errorf("got %.1000v, want a short error with the cause", err)
	}
	if got := len(log.matching(accountWarning)); got != accounts {
		t.Errorf("the log names %d accounts, want %d", got, accounts)
	}
}

func TestAttemptStopsAtARefusedFence(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	r := n.newReplica()
	for _, cause := range []error{fencedstore.ErrStale, fencedstore.ErrFenceReused, fencedstore.ErrNotClaimed} {
		calls := 0
		err := r.attempt(rendering(ctx, func(context.Context, int64) error {
			calls++
			return cause
		}))
		if !errors.Is(err, cause) || calls != 1 {
			t.Errorf("got %v after %d accounts, want %v after one", err, calls, cause)
		}
	}
}

// Each attempt publishes the object of a rejected row again, which fires the bucket's notifications.
func TestPauseGrowsWhileAnAccountFails(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	var attempts []time.Time
	ctx = rendering(ctx, func(_ context.Context, account int64) error {
		if account != 1 {
			return nil
		}
		attempts = append(attempts, time.Now())
		if len(attempts) < 3 {
			return errors.New("no such font")
		}
		return nil
	})
	must(t, n.newReplica().billNight(ctx))
	n.wantBilled()
	if pause := attempts[2].Sub(attempts[1]); pause < 1500*time.Millisecond {
		t.Errorf("the second pause took %v, want about twice the first of 1 s", pause)
	}
}

func TestNightIsFinishedAfterCommitsWithUnknownOutcomes(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	ctx, log := withJobLog(ctx)
	calls := 0
	ctx = rendering(ctx, func(work context.Context, _ int64) error {
		calls++
		if calls != 1 && calls != 5 { // the first run bills nothing, and the second three accounts
			return nil
		}
		return fencedstore.ReportWrite(work, &fencedstore.UnknownOutcomeError{Op: "commit"})
	})
	must(t, n.newReplica().billNight(ctx))
	n.wantBilled()
	if got := log.matching(unfinishedWarning, "unknown"); len(got) != 2 {
		t.Errorf("got %q, want two runs that end with an unknown outcome", got)
	}
}

func TestReplicaThatWaitsInAHealthyNightDoesNotWarn(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	ctx, log := withJobLog(ctx)
	first, second := n.newReplica(), n.newReplica()
	var wait func() error
	process := afterThree(ctx, func(context.Context) error {
		wait = n.start(func() error { return second.billNight(ctx) })
		testenv.Eventually(t, patience, "the second replica waits", n.isReplicaQueued)
		return nil
	})
	must(t, first.billNight(process))
	must(t, wait())
	n.wantBilled()
	if got := log.matching("WARN"); len(got) > 0 {
		t.Errorf("got the warnings %q, want none", got)
	}
}

func TestLostLockAndBusyInnerLockWarn(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for cause, fault := range map[string]func(*nightScene, context.Context) error{
		"is lost": (*nightScene).restartRedis,
		"is held": func(*nightScene, context.Context) error { return &fencedlock.HeldError{Resource: "fonts"} },
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			ctx, n := newNightScene(t)
			ctx, log := withJobLog(ctx)
			ctx = afterThree(ctx, func(work context.Context) error { return fault(n, work) })
			must(t, n.newReplica().billNight(ctx))
			if len(log.matching(unfinishedWarning, cause)) == 0 {
				t.Errorf("no warning has %q: %q", cause, log.matching())
			}
		})
	}
}

func TestReplicaThatWaitsWarnsOfAnOutage(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	ctx, log := withJobLog(ctx)
	_, err := n.newReplica().locker.Acquire(ctx, "billing", nil)
	must(t, err)
	r := n.newReplica()
	wait := n.start(func() error { return r.billNight(ctx) })
	testenv.Eventually(t, patience, "the replica waits", func() bool {
		status, err := r.locker.Inspect(ctx, "billing")
		return err == nil && status.Queued > 0
	})
	n.redis.Kill(t)
	log.await(t, "WARN fencedlock: Redis is unavailable")
	n.redis.Start(t)
	must(t, wait())
	n.wantBilled()
}

func TestInvoiceHasItsContentType(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	must(t, n.newReplica().billNight(ctx))
	object, err := n.client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &n.bucket, Key: invoiceKey(1)})
	must(t, err)
	if got := aws.ToString(object.ContentType); got != "application/pdf" {
		t.Errorf("got the content type %q, want application/pdf", got)
	}
}
