package storetest

import (
	"bytes"
	"context"
	"strings"
)

func valueCases() []Case {
	return []Case{
		{
			"values-are-exact",
			"A value is kept byte for byte under its key and no other.",
			valuesExact,
		},
		{
			"absent-is-not-found",
			"Read of a key that holds no value is ErrNotFound, and needs no fence.",
			absentNotFound,
		},
		{
			"nil-deletes",
			"A write of nil deletes the key, also when it is absent.",
			nilDeletes,
		},
		{
			"empty-is-a-value",
			"A write of an empty value that is not nil keeps an empty value.",
			emptyIsValue,
		},
		{
			"values-are-copied",
			"The caller may change what it has written and what it has read.",
			valuesCopied,
		},
	}
}

func valuesExact(ctx context.Context, e Env) error {
	s := e.New()
	f := by(alice, 5)
	every := make([]byte, 256)
	for i := range every {
		every[i] = byte(i)
	}
	large := strings.Repeat("\x00\xff0123456789abcd", 1<<12)
	return firstError(
		wantAccepted("claim 5", s.Claim(ctx, f)),
		wantAccepted("write every byte", s.Write(ctx, f, "k", every)),
		wantAccepted("write 64 KiB", s.Write(ctx, f, "K", []byte(large))),
		wantAccepted("write text", s.Write(ctx, f, "k/k", []byte("text \n"))),
		wantValue(ctx, s, "k", string(every)),
		wantValue(ctx, s, "K", large),
		wantValue(ctx, s, "k/k", "text \n"),
		wantAccepted("write less", s.Write(ctx, f, "K", []byte("x"))),
		wantValue(ctx, s, "K", "x"),
		wantValue(ctx, s, "k", string(every)),
	)
}

func absentNotFound(ctx context.Context, e Env) error {
	s := e.New()
	f := by(alice, 5)
	return firstError(
		wantAbsent(ctx, s, key),
		wantAccepted("claim 5", s.Claim(ctx, f)),
		wantAbsent(ctx, s, key),
		wantAccepted("write 5", s.Write(ctx, f, key, []byte("a"))),
		wantAbsent(ctx, s, key+" of another"),
	)
}

func nilDeletes(ctx context.Context, e Env) error {
	s := e.New()
	f := by(alice, 5)
	return firstError(
		wantAccepted("claim 5", s.Claim(ctx, f)),
		wantAccepted("delete what is absent", s.Write(ctx, f, key, nil)),
		wantAbsent(ctx, s, key),
		wantAccepted("write", s.Write(ctx, f, key, []byte("a"))),
		wantAccepted("write another key", s.Write(ctx, f, "other", []byte("b"))),
		wantAccepted("delete", s.Write(ctx, f, key, nil)),
		wantAbsent(ctx, s, key),
		wantValue(ctx, s, "other", "b"),
		wantAccepted("delete again", s.Write(ctx, f, key, nil)),
		wantAccepted("write after the delete", s.Write(ctx, f, key, []byte("c"))),
		wantValue(ctx, s, key, "c"),
	)
}

func emptyIsValue(ctx context.Context, e Env) error {
	s := e.New()
	f := by(alice, 5)
	return firstError(
		wantAccepted("claim 5", s.Claim(ctx, f)),
		wantAccepted("write an empty value", s.Write(ctx, f, key, []byte{})),
		wantValue(ctx, s, key, ""),
		wantAccepted("write", s.Write(ctx, f, key, []byte("a"))),
		wantAccepted("write an empty value over it", s.Write(ctx, f, key, []byte{})),
		wantValue(ctx, s, key, ""),
	)
}

func valuesCopied(ctx context.Context, e Env) error {
	s := e.New()
	f := by(alice, 5)
	mine := []byte("written")
	if err := firstError(
		wantAccepted("claim 5", s.Claim(ctx, f)),
		wantAccepted("write", s.Write(ctx, f, key, mine)),
	); err != nil {
		return err
	}
	overwrite(mine)
	got, err := s.Read(ctx, key)
	if err := firstError(wantAccepted("read", err), wantValue(ctx, s, key, "written")); err != nil {
		return err
	}
	overwrite(got)
	return wantValue(ctx, s, key, "written")
}

func overwrite(b []byte) { copy(b, bytes.Repeat([]byte("!"), len(b))) }
