package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// stage is the environment in which the workers run: this process, or real servers.
type stage interface {
	// describe returns a summary of the setup, which is printed above the timeline.
	describe() string
	// start starts worker n, which ends when ctx does. If stallAt is not 0, the worker
	// stalls before it writes the invoice of that account, until it is thawed. emit gets
	// every step of the worker, the last one when it has ended.
	start(ctx context.Context, n int, stallAt int64, emit func(event)) (actor, error)
	audit(ctx context.Context) (audit, error)
	close(ctx context.Context)
}

// actor is a worker that can be paused completely, including its lease renewals.
type actor interface {
	freeze() error
	thaw() error
}

// story runs the demo's scenario: it starts, pauses and resumes the workers.
type story struct {
	cfg               config
	stage             stage
	timeline          *timeline
	events            chan event
	running           int
	refusedInvoices   int
	refusedStatements int
}

// playAndAudit runs the demo, and reports whether every account was billed correctly.
func playAndAudit(ctx context.Context, cfg config, w io.Writer) (right bool, err error) {
	mail, err := newProvider(ctx)
	if err != nil {
		return false, err
	}
	defer mail.close()
	st, err := newStage(ctx, cfg, mail.url)
	if err != nil {
		return false, err
	}
	defer st.close(ctx)
	s := &story{cfg: cfg, stage: st, timeline: newTimeline(w), events: make(chan event, 64)}
	s.timeline.title(cfg, st.describe())
	if err := s.play(ctx); err != nil {
		return false, err
	}
	if err := ctx.Err(); err != nil {
		return false, err
	}
	a, err := st.audit(ctx)
	if err != nil {
		return false, err
	}
	a.Emails, a.RepeatedEmails = mail.count()
	s.timeline.audit(a, s.refusedInvoices, s.refusedStatements)
	right = a.right()
	if right && (s.refusedInvoices == 0 || (cfg.s3 != "" && s.refusedStatements == 0)) {
		return false, errors.New("nobody was refused: the first worker woke up before its lease had ended")
	}
	return right, nil
}

func newStage(ctx context.Context, cfg config, mailURL string) (stage, error) {
	if cfg.postgres != "" {
		return newServers(ctx, cfg, mailURL)
	}
	return newEmbedded(ctx, cfg, mailURL)
}

// play pauses the first worker midway, lets the other workers take over, and resumes the first
// worker once the billing is finished.
func (s *story) play(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, storyTimeout(s.cfg.ttl))
	defer cancel()
	first, err := s.start(ctx, 1, s.cfg.stallAt())
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			cancel() // ends the workers
			_ = first.thaw()
		}
		s.drain()
	}()
	if err := s.await(ctx, "worker 1 to come to its stall", func(e event) bool { return e.Kind == stalled }); err != nil {
		return err
	}
	if err := first.freeze(); err != nil {
		return err
	}
	for n := 2; n <= s.cfg.workers; n++ {
		if _, err := s.start(ctx, n, 0); err != nil {
			return err
		}
	}
	if err := s.await(ctx, "another worker to finish", s.overtaken); err != nil {
		return err
	}
	s.timeline.line(1, "wakes up, and writes the invoice", 0)
	if err := first.thaw(); err != nil {
		return err
	}
	return s.await(ctx, "the workers to end", func(event) bool { return s.running == 0 })
}

// overtaken reports whether worker 1 can be resumed: another worker has billed the remaining
// accounts, or all others have exited. A worker that found nothing to bill does not count, because
// it may report before the worker that did the billing.
func (s *story) overtaken(e event) bool {
	onlyFirst := s.running == 1
	billedRest := e.Kind == finished && e.Billed > 0
	return e.worker != 1 && (billedRest || onlyFirst)
}

// storyTimeout limits the whole demo. It grows with ttl, because the paused worker's lease must
// expire.
func storyTimeout(ttl time.Duration) time.Duration { return 2*time.Minute + 3*ttl }

func (s *story) start(ctx context.Context, n int, stallAt int64) (actor, error) {
	a, err := s.stage.start(ctx, n, stallAt, func(e event) { s.events <- e })
	if err == nil {
		s.running++
	}
	return a, err
}

// await prints events until one satisfies the predicate.
func (s *story) await(ctx context.Context, what string, is func(event) bool) error {
	for {
		select {
		case e := <-s.events:
			s.note(e)
			if is(e) {
				return nil
			}
			if s.running == 0 {
				return fmt.Errorf("all workers ended; still waiting for %s", what)
			}
		case <-ctx.Done():
			return fmt.Errorf("while waiting for %s: %w", what, ctx.Err())
		}
	}
}

// drain waits until all workers have exited, so that they can release their locks.
func (s *story) drain() {
	for s.running > 0 {
		s.note(<-s.events)
	}
}

func (s *story) note(e event) {
	if e.Kind == ended {
		s.running--
	}
	if e.Kind == refused {
		s.refusedInvoices++
	}
	if e.Kind == fileRefused {
		s.refusedStatements++
	}
	s.timeline.event(e)
}
