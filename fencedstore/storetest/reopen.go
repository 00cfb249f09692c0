package storetest

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
)

func reopenCases() []Case {
	return []Case{
		{
			"reopen-keeps-marks",
			"The mark and its holder are kept for whoever opens the store next.",
			reopenMarks,
		},
		{
			"reopen-keeps-values",
			"Values are kept for whoever opens the store next, and what another handle wrote is seen.",
			reopenValues,
		},
	}
}

func reopenMarks(ctx context.Context, e Env) error {
	s := e.New()
	old := by(alice, 4)
	newest := by(bob, 5)
	if err := firstError(
		wantAccepted("claim 4", s.Claim(ctx, old)),
		wantAccepted("claim 5", s.Claim(ctx, newest)),
	); err != nil {
		return err
	}
	next, ok := e.Reopen(s)
	if !ok {
		return ErrSkip
	}
	return firstError(
		wantError("claim 4 after reopening", next.Claim(ctx, old), fencedstore.ErrStale),
		wantError("write 4 after reopening", next.Write(ctx, old, key, []byte("a")), fencedstore.ErrStale),
		wantError("claim 5, another holder, after reopening", next.Claim(ctx, by(alice, 5)), fencedstore.ErrFenceReused),
		wantError("write 6 after reopening", next.Write(ctx, by(alice, 6), key, []byte("a")), fencedstore.ErrNotClaimed),
		wantAccepted("write 5 after reopening", next.Write(ctx, newest, key, []byte("b"))),
		wantAccepted("claim 6 at the new handle", next.Claim(ctx, by(alice, 6))),
		wantError("write 5 at the old handle", s.Write(ctx, newest, key, []byte("c")), fencedstore.ErrStale),
	)
}

func reopenValues(ctx context.Context, e Env) error {
	s := e.New()
	f := by(alice, 5)
	if err := firstError(
		wantAccepted("claim 5", s.Claim(ctx, f)),
		wantAccepted("write", s.Write(ctx, f, key, []byte("a"))),
		wantAccepted("write an empty value", s.Write(ctx, f, "empty", []byte{})),
		wantAccepted("write what is deleted next", s.Write(ctx, f, "deleted", []byte("b"))),
		wantAccepted("delete", s.Write(ctx, f, "deleted", nil)),
	); err != nil {
		return err
	}
	next, ok := e.Reopen(s)
	if !ok {
		return ErrSkip
	}
	return firstError(
		wantValue(ctx, next, key, "a"),
		wantValue(ctx, next, "empty", ""),
		wantAbsent(ctx, next, "deleted"),
		wantAccepted("write at the new handle", next.Write(ctx, f, key, []byte("c"))),
		wantValue(ctx, s, key, "c"),
	)
}
