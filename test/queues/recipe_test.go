package queues_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/rivertype"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// lastStage is the stage of a job that releases the lock instead of handing it over.
const lastStage = 2

// ticketFor locks name, and returns a ticket that outlasts the test.
func (p *process) ticketFor(t *testing.T, name string) (ticket fencedlock.Ticket) {
	t.Helper()
	must(t, p.locker.Do(t.Context(), name, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return fencedlock.HandOver(ctx, time.Hour, func(_ context.Context, sent fencedlock.Ticket) error {
			ticket = sent
			return nil
		})
	}))
	return ticket
}

// goneTicketFor returns a ticket that no longer holds its lock, as after a worker's crash.
func (p *process) goneTicketFor(t *testing.T, name string) fencedlock.Ticket {
	t.Helper()
	ticket := p.ticketFor(t, name)
	must(t, p.locker.Discard(t.Context(), ticket))
	return ticket
}

// enqueue sends the last stage of job, and returns the ID of the message.
func (p *process) enqueue(t *testing.T, job int, ticket fencedlock.Ticket, maxAttempts int) int64 {
	t.Helper()
	inserted, err := p.queue.Insert(t.Context(), stage{job, lastStage, ticket}, &river.InsertOpts{MaxAttempts: maxAttempts})
	must(t, err)
	return inserted.Job.ID
}

func (p *process) awaitMessage(t *testing.T, condition string) {
	t.Helper()
	testenv.Eventually(t, within, "a message has "+condition, func() bool { return p.count(t, "river_job where "+condition) > 0 })
}

func (p *process) wantFree(t *testing.T, name string) {
	t.Helper()
	err := p.locker.TryDo(t.Context(), name, nil, func(context.Context, fencedstore.Fence) error { return nil })
	if err != nil {
		t.Errorf("got %v, want %s to be free", err, name)
	}
}

func TestCrashedJobsRunBesideBusySlots(t *testing.T) {
	t.Parallel()
	s := startServers(t)
	p := connect(t, s)
	slots := []string{"slot/1", "slot/2"}
	for job, slot := range slots {
		p.enqueue(t, job, p.goneTicketFor(t, slot), 1)
	}

	ctx, stop := context.WithCancel(t.Context())
	var senders sync.WaitGroup
	defer senders.Wait()
	defer stop()
	var lastJob atomic.Int64
	lastJob.Store(int64(len(slots)))
	for range 4 {
		sender := connect(t, s)
		senders.Go(func() {
			for ctx.Err() == nil {
				err := sender.locker.DoAny(ctx, slots, nil, func(ctx context.Context, f fencedstore.Fence) error {
					return sender.runStage(ctx, []fencedstore.Fence{f}, stage{Job: int(lastJob.Add(1)), Stage: lastStage - 1})
				})
				if err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	testenv.Eventually(t, within, "later tickets have both slots", func() bool { return p.count(t, "river_job") == 2*len(slots) })
	p.startWorking(t)
	testenv.Eventually(t, within, "both crashed jobs are done", func() bool { return p.count(t, "step where job < 2") == len(slots) })
}

func TestJobBehindAWaitingTicketKeepsItsAttempts(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	p := connect(t, startServers(t))
	p.enqueue(t, 0, p.goneTicketFor(t, "a"), 1)
	later := p.ticketFor(t, "a")
	p.startWorking(t)
	p.awaitMessage(t, "metadata ? 'snoozes'")

	p.enqueue(t, 1, later, 1)
	p.awaitEmptyQueue(t)
	if got := p.count(t, "step"); got != 2 {
		t.Errorf("got %d steps, want one of each job", got)
	}
}

func TestFinishedJobDoesNotWaitForItsName(t *testing.T) {
	t.Parallel()
	p := connect(t, startServers(t))
	p.startWorking(t)
	ticket := p.ticketFor(t, "a")
	p.enqueue(t, 0, ticket, 1)
	p.awaitEmptyQueue(t)

	later := p.ticketFor(t, "a")
	p.enqueue(t, 0, ticket, 1)
	p.awaitEmptyQueue(t)
	if err := p.locker.Discard(t.Context(), later); err != nil {
		t.Errorf("got %v, want the later ticket to keep its lock", err)
	}
}

func TestTwoDeliveriesAtOnceWorkOnce(t *testing.T) {
	t.Parallel()
	s := startServers(t)
	first, second := connect(t, s), connect(t, s)
	job := &river.Job[stage]{JobRow: &rivertype.JobRow{MaxAttempts: 1}, Args: stage{0, lastStage, first.ticketFor(t, "a")}}
	duplicate := make(chan error, 1)
	first.before = func(ctx context.Context, _ *river.Job[stage]) error {
		go func() { duplicate <- second.Work(t.Context(), job) }()
		testenv.Eventually(t, within, "the duplicate waits for the lock", func() bool {
			status, err := first.locker.Inspect(ctx, "a")
			return err == nil && status.Queued > 0
		})
		return nil
	}
	must(t, first.Work(t.Context(), job))
	must(t, <-duplicate)
	if got := first.count(t, "step"); got != 1 {
		t.Errorf("got %d steps, want 1", got)
	}
}

func TestNameIsFreeOnceNoDeliveryFollows(t *testing.T) {
	t.Parallel()
	failure := errors.New("the carrier is down")
	for name, c := range map[string]struct {
		attempt func(context.Context, *process, *river.Job[stage]) error
		want    string
	}{
		"the last attempt fails": {
			func(context.Context, *process, *river.Job[stage]) error { return failure },
			"state = 'discarded' and attempt = 2",
		},
		"an inner lock stays busy": {
			func(context.Context, *process, *river.Job[stage]) error { return &fencedlock.HeldError{Resource: "b"} },
			"state = 'discarded' and attempt = 2",
		},
		"the last attempt panics": {
			func(context.Context, *process, *river.Job[stage]) error { panic("a bug") },
			"state = 'discarded' and attempt = 2",
		},
		"the job cancels itself": {
			func(context.Context, *process, *river.Job[stage]) error { return river.JobCancel(failure) },
			"state = 'cancelled' and attempt = 1",
		},
		"the job is cancelled during an attempt": {cancelFromOutside, "state = 'cancelled' and attempt = 1"},
		"an attempt fails after its commit": {
			func(ctx context.Context, p *process, job *river.Job[stage]) error {
				return errors.Join(p.runStage(ctx, fencesOf(ctx), job.Args), failure)
			},
			"state = 'completed' and attempt = 2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := connect(t, startServers(t))
			p.before = func(ctx context.Context, job *river.Job[stage]) error { return c.attempt(ctx, p, job) }
			p.startWorking(t)
			p.enqueue(t, 0, p.ticketFor(t, "a"), 2)
			p.awaitMessage(t, c.want)
			p.wantFree(t, "a")
		})
	}
}

func TestTicketOutlastsALastAttemptThatRiverDoesNotCount(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		attempt func(context.Context) error
		stop    func(*river.Client[pgx.Tx], context.Context) error
	}{
		"the job snoozes": {
			func(context.Context) error { return river.JobSnooze(time.Hour) },
			(*river.Client[pgx.Tx]).Stop,
		},
		"a shutdown interrupts the job": {
			func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			},
			(*river.Client[pgx.Tx]).StopAndCancel,
		},
		"the interrupted job returns the cause": {
			func(ctx context.Context) error {
				<-ctx.Done()
				return context.Cause(ctx)
			},
			(*river.Client[pgx.Tx]).StopAndCancel,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := connect(t, startServers(t))
			var began atomic.Bool
			p.before = func(ctx context.Context, _ *river.Job[stage]) error {
				began.Store(true)
				return c.attempt(ctx)
			}
			p.startWorking(t)
			ticket := p.ticketFor(t, "a")
			p.enqueue(t, 0, ticket, 1)
			testenv.Eventually(t, within, "the attempt has begun", began.Load)
			must(t, c.stop(p.queue, t.Context()))
			p.awaitMessage(t, "state in ('available', 'scheduled') and attempt = 0")
			if err := p.locker.Discard(t.Context(), ticket); err != nil {
				t.Errorf("got %v, want the ticket to keep its lock for the next delivery", err)
			}
		})
	}
}

// The context of the River client is cancelled during a job's only attempt. With default settings,
// River then discards the job instead of retrying it, so the worker must release the lock.
func TestNameIsFreeIfTheClientsContextEndsTheLastAttempt(t *testing.T) {
	t.Parallel()
	p := connect(t, startServers(t))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	p.before = func(ctx context.Context, _ *river.Job[stage]) error {
		cancel()
		<-ctx.Done()
		return ctx.Err()
	}
	p.enqueue(t, 0, p.ticketFor(t, "a"), 1)
	must(t, p.queue.Start(ctx))
	p.awaitMessage(t, "state = 'discarded' and attempt = 1")
	<-p.queue.Stopped()
	p.wantFree(t, "a")
}

func fencesOf(ctx context.Context) []fencedstore.Fence {
	f, _ := fencedstore.FromContext(ctx)
	return []fencedstore.Fence{f}
}

// cancelFromOutside cancels a running job as another process would. Discard must fail there,
// because the running attempt has taken the lock from the ticket.
func cancelFromOutside(ctx context.Context, p *process, job *river.Job[stage]) error {
	if err := p.locker.Discard(ctx, job.Args.Ticket); !errors.Is(err, fencedlock.ErrTicketGone) {
		return errors.Join(errors.New("the ticket is not gone during its attempt"), err)
	}
	if _, err := p.queue.JobCancel(context.WithoutCancel(ctx), job.ID); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestCancelledMessageThatWaitsNeedsDiscard(t *testing.T) {
	t.Parallel()
	p := connect(t, startServers(t))
	ticket := p.ticketFor(t, "a")
	_, err := p.queue.JobCancel(t.Context(), p.enqueue(t, 0, ticket, 1))
	must(t, err)
	p.awaitMessage(t, "state = 'cancelled' and attempt = 0")
	must(t, p.locker.Discard(t.Context(), ticket))
	p.wantFree(t, "a")
}
