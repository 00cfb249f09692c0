package storetest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

func inputCases() []Case {
	return []Case{
		{
			"invalid-fence-is-refused",
			"A malformed fence is refused as invalid before any effect.",
			invalidFence,
		},
		{
			"done-context-has-no-effect",
			"A call whose context is already done has no effect and returns the context's error.",
			doneContext,
		},
		{
			"context-that-ends-leaves-one-outcome",
			"A write whose context ends meanwhile is done, or unknown, or had no effect, as its error says.",
			endingContext,
		},
	}
}

func invalidFence(ctx context.Context, e Env) error {
	s := e.New()
	if err := wantAccepted("claim 5", s.Claim(ctx, by(alice, 5))); err != nil {
		return err
	}
	for name, f := range map[string]fencedstore.Fence{
		"the zero fence":            {},
		"no resource":               {ID: 5, Holder: alice},
		"a resource of 513 bytes":   {Resource: strings.Repeat("r", fencedstore.MaxResource+1), ID: 5, Holder: alice},
		"ID 0":                      by(alice, 0),
		"ID 0 on a new resource":    on("new", 0, alice),
		"ID -1":                     by(alice, -1),
		"ID -1 on a new resource":   on("new", -1, alice),
		"the smallest int64":        by(alice, math.MinInt64),
		"no holder":                 by("", 5),
		"no holder, a new ID":       by("", 6),
		"a holder of 129 bytes":     by(strings.Repeat("h", fencedstore.MaxHolder+1), 6),
		"no holder, a new resource": on("new", 6, ""),
	} {
		if err := firstError(
			wantError("claim with "+name, s.Claim(ctx, f), fencedstore.ErrInvalidFence),
			wantError("write with "+name, s.Write(ctx, f, key, []byte("b")), fencedstore.ErrInvalidFence),
			wantAbsent(ctx, s, key),
			wantAccepted("write 5 after it", s.Write(ctx, by(alice, 5), "other", []byte("a"))),
		); err != nil {
			return err
		}
	}
	return firstError(
		wantAccepted("claim 6", s.Claim(ctx, by(alice, 6))),
		wantAccepted("claim 1 on the new resource", s.Claim(ctx, on("new", 1, alice))),
	)
}

func doneContext(ctx context.Context, e Env) error {
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	late, cancel := context.WithDeadline(ctx, time.Unix(0, 0))
	defer cancel()
	s := e.New()
	f := by(alice, 5)
	return firstError(
		wantAccepted("claim 5", s.Claim(ctx, f)),
		wantAccepted("write 5", s.Write(ctx, f, key, []byte("kept"))),
		wantCallsCanceled(cancelled, s, f),
		wantValue(ctx, s, key, "kept"),
		wantCallsCanceled(late, s, f),
		wantValue(ctx, s, key, "kept"),
		wantAccepted("write 5 after a claim that was too late", s.Write(ctx, f, key, []byte("kept"))),
		wantAccepted("claim 8, below the one that was too late", s.Claim(ctx, by(bob, 8))),
	)
}

// wantCallsCanceled checks that Read, Claim and Write fail with done.Err(), where done is a context
// that has already ended.
func wantCallsCanceled(done context.Context, s fencedstore.Store, f fencedstore.Fence) error {
	_, readErr := s.Read(done, key)
	return firstError(
		wantContextError(done, "claim 9", s.Claim(done, by(bob, 9))),
		wantContextError(done, "write 5", s.Write(done, f, key, []byte("b"))),
		wantContextError(done, "delete 5", s.Write(done, f, key, nil)),
		wantContextError(done, "read", readErr),
	)
}

func wantContextError(done context.Context, what string, err error) error {
	return wantError(what+" with a context that is done", err, done.Err())
}

// endingContext checks that a write's result matches what was stored, even if its context expires
// midway. It tries timeouts from zero to about twice the duration of a write.
func endingContext(ctx context.Context, e Env) error {
	const tries = 20
	s := e.New()
	f := by(alice, 5)
	if err := firstError(wantAccepted("claim 5", s.Claim(ctx, f)), wantAccepted("write 5", s.Write(ctx, f, key, []byte("0")))); err != nil {
		return err
	}
	start := time.Now()
	value := "1"
	if err := wantAccepted("write 5", s.Write(ctx, f, key, []byte(value))); err != nil {
		return err
	}
	usual := time.Since(start)
	for i := range tries {
		next := fmt.Sprint(i + 2)
		start = time.Now()
		short, cancel := context.WithTimeout(ctx, 2*usual*time.Duration(i)/tries)
		err := s.Write(short, f, key, []byte(next))
		cancel()
		if err != nil {
			s = secondHandle(e, s) // the timeout may have broken the handle's connection
		}
		switch {
		case err == nil:
			value = next
			// Measure again, or one unusually slow write would make all timeouts too long.
			usual = time.Since(start)
		case errors.Is(err, fencedstore.ErrUnknownOutcome):
			// The timed-out write may still be in flight, and could overwrite later writes. Claim a
			// higher fence to prevent that.
			f.ID++
			err := firstError(wantAccepted("claim after an unknown outcome", s.Claim(ctx, f)),
				wantAccepted("the write of unknown outcome again", s.Write(ctx, f, key, []byte(next))))
			if err != nil {
				return err
			}
			value = next
		}
		if wrong := wantValue(ctx, s, key, value); wrong != nil {
			return fmt.Errorf("after a write that returned %w: %w", orNoError(err), wrong)
		}
	}
	return nil
}

func orNoError(err error) error {
	if err == nil {
		return errors.New("no error")
	}
	return err
}
