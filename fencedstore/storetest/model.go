package storetest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

func modelCases() []Case {
	return []Case{
		{
			"any-sequence",
			"Any sequence of calls is answered as the contract says.",
			anySequence,
		},
	}
}

// model is a reference implementation of the store contract. It is not safe for concurrent use.
type model struct {
	run    uint64                       // suffix for resources and keys, to keep runs on one store apart
	newest map[string]fencedstore.Fence // by resource
	values map[string]string
}

// claim applies a claim of f to the model, and returns what a correct store must return.
func (m *model) claim(f fencedstore.Fence) error {
	newest := m.newest[f.Resource]
	switch {
	case f.ID < newest.ID:
		return &fencedstore.StaleError{Fence: f, Newest: newest.ID}
	case f.ID == newest.ID && f != newest:
		return &fencedstore.FenceReusedError{Fence: f}
	}
	m.newest[f.Resource] = f
	return nil
}

func (m *model) write(f fencedstore.Fence, key string, value []byte) error {
	newest := m.newest[f.Resource]
	switch {
	case f.ID > newest.ID:
		return &fencedstore.NotClaimedError{Fence: f, Newest: newest.ID}
	case f != newest:
		return m.claim(f) // f is stale or reused, so claim returns the right error
	case value == nil:
		delete(m.values, key)
	default:
		m.values[key] = string(value)
	}
	return nil
}

// wantModelResult checks that the store's result, got, matches the model's, want.
func wantModelResult(what string, got, want error) error {
	switch want := want.(type) { //nolint:errorlint // the model's own error, never wrapped
	case *fencedstore.StaleError:
		return isStale(what, got, want.Fence, want.Newest)
	case *fencedstore.FenceReusedError:
		return isReused(what, got, want.Fence)
	case *fencedstore.NotClaimedError:
		return isNotClaimed(what, got, want.Fence, want.Newest)
	}
	return wantAccepted(what, got)
}

func anySequence(ctx context.Context, e Env) error {
	const seeds, steps = 12, 60
	s := e.New()
	handles := []fencedstore.Store{s, secondHandle(e, s)}
	end, hasDeadline := ctx.Deadline()
	for seed := range uint64(seeds) {
		if hasDeadline && seed >= 2 && time.Until(end) < CaseTimeout/2 {
			break // the store is slow, so skip the other seeds rather than time out
		}
		m := &model{seed, map[string]fencedstore.Fence{}, map[string]string{}}
		rnd := rand.New(rand.NewPCG(seed, 0))
		for step := range steps {
			if err := m.step(ctx, handles[rnd.IntN(2)], rnd); err != nil {
				return fmt.Errorf("seed %d, step %d: %w", seed, step, err)
			}
		}
	}
	return nil
}

// step makes the same random call on s and on the model, and compares the results.
func (m *model) step(ctx context.Context, s fencedstore.Store, rnd *rand.Rand) error {
	pick := func(names ...string) string { return names[rnd.IntN(len(names))] }
	f := on(fmt.Sprint(pick("east", "west"), m.run), 1+rnd.Int64N(5), pick(alice, bob))
	k := fmt.Sprint(pick("k", "l"), m.run)
	var err error
	switch rnd.IntN(5) {
	case 0:
		err = wantModelResult(fmt.Sprintf("claim %v", f), s.Claim(ctx, f), m.claim(f))
	case 1:
		err = wantModelResult(fmt.Sprintf("delete %q, %v", k, f), s.Write(ctx, f, k, nil), m.write(f, k, nil))
	default:
		if rnd.IntN(2) == 0 { // half of the writes use the newest fence
			f = m.newest[f.Resource]
		}
		if f.ID == 0 {
			return nil
		}
		value := fmt.Append(nil, rnd.Uint32())
		err = wantModelResult(fmt.Sprintf("write %q, %v", k, f), s.Write(ctx, f, k, value), m.write(f, k, value))
	}
	if err != nil {
		return err
	}
	if want, ok := m.values[k]; ok {
		return wantValue(ctx, s, k, want)
	}
	return wantAbsent(ctx, s, k)
}
