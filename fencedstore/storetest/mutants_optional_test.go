package storetest_test

import (
	"cmp"
	"context"
	"errors"
	"math"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

var errReadOnly = errors.New("the backend is read-only")

func (e env) readOnly(_ testing.TB, s fencedstore.Store) (fencedstore.Store, func()) {
	rejected := e.m.rejected
	if rejected == nil {
		rejected = func(fence) error { return errReadOnly }
	}
	handle := correct(stateOf(s))
	handle.claim = handle.claims(rejected)
	handle.write = handle.writes(func(f fence, _ string, _ []byte) error { return rejected(f) })
	return handle, func() {}
}

func (e env) interrupt(_ testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store {
	handle := correct(stateOf(s))
	handle.write = func(ctx context.Context, f fence, key string, value []byte) error {
		err := s.Write(ctx, f, key, value)
		meanwhile()
		if e.m.resends {
			return s.Write(ctx, f, key, value)
		}
		return unknown("write", f, err)
	}
	return handle
}

func (e env) forget(_ testing.TB, s fencedstore.Store) (int64, error) {
	if e.m.forget != nil {
		return e.m.forget(stateOf(s)), nil
	}
	return stateOf(s).forget(), nil
}

func (e env) check(_ testing.TB, unsafe bool) error {
	found := unsafe
	if e.m.check != nil {
		found = e.m.check(unsafe)
	}
	if found {
		return errors.New("marks are not durable")
	}
	return nil
}

func optionalMutants() []mutant {
	nilContext := []string{"nil-context-is-invalid"}
	rejected := []string{"rejected-write-is-a-plain-failure"}
	forgotten := []string{"forgotten-holders-stay-refused"}
	unsafe := []string{"unsafe-setting-reaches-check"}
	forgets := func(name string, spoil func(st *state)) mutant {
		return mutant{name: name, fails: forgotten, forget: func(st *state) int64 {
			defer spoil(st)
			return st.forget()
		}}
	}
	return []mutant{
		{name: "panics on a nil context", fails: nilContext, wrong: func(s *toy) {
			claim := s.claim
			s.claim = func(ctx context.Context, f fence) error { return cmp.Or(ctx.Err(), claim(ctx, f)) }
		}},
		{name: "writes with a nil context", fails: nilContext, wrong: func(s *toy) {
			write := s.write
			s.write = func(ctx context.Context, f fence, key string, value []byte) error {
				return cmp.Or(contextErr(ctx), write(context.Background(), f, key, value)) //nolint:contextcheck // the mistake
			}
		}},
		{name: "takes a rejection for success", fails: rejected, rejected: func(fence) error { return nil }},
		{name: "takes a rejection for unknown", fails: rejected, rejected: func(f fence) error { return unknown("write", f, nil) }},
		{name: "takes a rejection for a refusal", fails: rejected, rejected: func(f fence) error {
			return &fencedstore.NotClaimedError{Fence: f}
		}},
		{name: "reports the refusal of a second copy", fails: []string{"applied-write-is-not-refused"}, resends: true},
		{name: "only counts what it should forget", fails: forgotten, forget: func(st *state) int64 { return int64(len(st.marks)) }},
		forgets("forgets without a floor", func(st *state) { st.floor = 0 }),
		forgets("readmits the newest forgotten holder", func(st *state) { st.floor-- }),
		forgets("refuses everyone after Forget", func(st *state) { st.floor = math.MaxInt64 }),
		forgets("forgets values too", func(st *state) { clear(st.values) }),
		{name: "passes every setting", fails: unsafe, check: func(bool) bool { return false }},
		{name: "passes no setting", fails: unsafe, check: func(bool) bool { return true }},
	}
}
