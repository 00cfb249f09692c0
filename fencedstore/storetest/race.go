package storetest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
)

func raceCases() []Case {
	return []Case{
		{
			"first-claims-race",
			"The first claims ever made on a resource race safely: the highest ID wins.",
			firstClaimsRace,
		},
		{
			"equal-claims-race",
			"Of two holders that claim one ID at once, exactly one is accepted, and only it writes.",
			equalClaimsRace,
		},
		{
			"many-claims-race",
			"However many claims race, the highest ID is accepted and is the only one that writes afterwards.",
			manyClaimsRace,
		},
		{
			"check-and-write-are-one-step",
			"Check and write are one atomic step: no older write lands on what a newer holder wrote.",
			oneStep,
		},
		{
			"claim-drains-older-writes",
			"When a claim has returned, every older write has finished or can no longer succeed: what is read then stays.",
			claimDrains,
		},
		{
			"claim-drains-new-keys",
			"When a claim has returned, no older write can still make a key or delete one.",
			claimDrainsKeys,
		},
		{
			"writes-side-by-side",
			"Writes of one holder may run side by side.",
			writesSideBySide,
		},
	}
}

func firstClaimsRace(ctx context.Context, e Env) error {
	s := e.New()
	s2 := secondHandle(e, s)
	return repeatRounds(func(i int) error {
		low := on(fmt.Sprint("r", i), 1, alice)
		high := on(fmt.Sprint("r", i), 2, bob)
		claimLow := func() error { return s.Claim(ctx, low) }
		claimHigh := func() error { return s2.Claim(ctx, high) }
		var lowErr, highErr error
		if i%2 == 0 {
			errs := runConcurrently(claimLow, claimHigh)
			lowErr, highErr = errs[0], errs[1]
		} else {
			errs := runConcurrently(claimHigh, claimLow)
			highErr, lowErr = errs[0], errs[1]
		}
		if lowErr != nil {
			if err := wantError("claim 1 beside claim 2", lowErr, fencedstore.ErrStale); err != nil {
				return err
			}
		}
		k := fmt.Sprint("k", i)
		return firstError(
			wantAccepted("claim 2 beside claim 1", highErr),
			wantError("write 1", s.Write(ctx, low, k, []byte("low")), fencedstore.ErrStale),
			wantAccepted("write 2", s.Write(ctx, high, k, []byte("high"))),
			wantError("claim 1", s2.Claim(ctx, low), fencedstore.ErrStale),
			wantValue(ctx, s2, k, "high"),
		)
	})
}

func equalClaimsRace(ctx context.Context, e Env) error {
	s := e.New()
	s2 := secondHandle(e, s)
	return repeatRounds(func(i int) error {
		winner := on(fmt.Sprint("r", i), 5, alice)
		loser := on(fmt.Sprint("r", i), 5, bob)
		errs := runConcurrently(
			func() error { return s.Claim(ctx, winner) },
			func() error { return s2.Claim(ctx, loser) },
		)
		if errs[0] != nil {
			winner, loser = loser, winner
			errs[0], errs[1] = errs[1], errs[0]
		}
		k := fmt.Sprint("k", i)
		return firstError(
			wantAccepted("one of two claims of 5", errs[0]),
			wantError("the other one", errs[1], fencedstore.ErrFenceReused),
			wantError("write of the one that was refused", s.Write(ctx, loser, k, []byte("loser")), fencedstore.ErrFenceReused),
			wantAccepted("write of the one that was accepted", s2.Write(ctx, winner, k, []byte("winner"))),
			wantValue(ctx, s, k, "winner"),
		)
	})
}

func manyClaimsRace(ctx context.Context, e Env) error {
	const n = 8
	s := e.New()
	handles := []fencedstore.Store{s, secondHandle(e, s)}
	return repeatRounds(func(i int) error {
		fence := func(id int) fencedstore.Fence { return on(fmt.Sprint("r", i), int64(id), fmt.Sprint("holder ", id)) }
		claims := make([]func() error, n)
		for c := range n {
			claims[c] = func() error { return handles[c%2].Claim(ctx, fence((c+i)%n+1)) }
		}
		for c, err := range runConcurrently(claims...) {
			id := (c+i)%n + 1
			if err == nil {
				continue
			}
			if err := wantError(fmt.Sprint("claim ", id), err, fencedstore.ErrStale); err != nil || id == n {
				return errors.Join(err, fmt.Errorf("claim %d of %d at once was refused", id, n))
			}
		}
		for id := 1; id < n; id++ {
			if err := wantError(fmt.Sprint("write ", id), s.Write(ctx, fence(id), "k", []byte("low")), fencedstore.ErrStale); err != nil {
				return err
			}
		}
		return wantAccepted("write of the highest", s.Write(ctx, fence(n), "k", []byte("high")))
	})
}

func oneStep(ctx context.Context, e Env) error {
	return raceTakeover(ctx, e, func(s fencedstore.Store, f fencedstore.Fence, k string) ([]byte, error) {
		value := []byte("of the newer holder")
		return value, wantAccepted("write 2", s.Write(ctx, f, k, value))
	})
}

func claimDrains(ctx context.Context, e Env) error {
	return raceTakeover(ctx, e, func(s fencedstore.Store, _ fencedstore.Fence, k string) ([]byte, error) {
		value, err := s.Read(ctx, k)
		return value, wantAccepted("read after claim 2", err)
	})
}

// raceTakeover lets a newer holder claim while an older holder keeps writing. afterClaim then reads
// or writes the key, and returns its value. The older holder's writes must not change that value.
func raceTakeover(ctx context.Context, e Env, afterClaim func(s fencedstore.Store, f fencedstore.Fence, key string) ([]byte, error)) error {
	s := e.New()
	s2 := secondHandle(e, s)
	return repeatRounds(func(i int) error {
		old := on(fmt.Sprint("r", i), 1, alice)
		newer := on(fmt.Sprint("r", i), 2, bob)
		k := fmt.Sprint("k", i)
		if err := wantAccepted("claim 1", s.Claim(ctx, old)); err != nil {
			return err
		}
		writing := make(chan struct{})
		claimed := make(chan struct{})
		var value []byte
		errs := runConcurrently(
			func() (err error) {
				<-writing
				err = wantAccepted("claim 2", s2.Claim(ctx, newer))
				close(claimed)
				if err != nil {
					return err
				}
				value, err = afterClaim(s2, newer, k)
				return err
			},
			writeUntilRefused(ctx, []fencedstore.Store{s, s2, s}, old, k, writing, claimed),
		)
		return firstError(errs[0], errs[1], wantValue(ctx, s, k, string(value)))
	})
}

// writeUntilRefused returns a function that writes through all stores concurrently, until each
// refuses f as stale. The function closes the "writing" channel after the first write. Once the
// "claimed" channel is closed, each store must refuse within 1,000 writes.
func writeUntilRefused(ctx context.Context, stores []fencedstore.Store, f fencedstore.Fence, key string, writing chan<- struct{}, claimed <-chan struct{}) func() error {
	var begun atomic.Bool
	begin := func() {
		if begun.CompareAndSwap(false, true) {
			close(writing)
		}
	}
	writers := make([]func() error, len(stores))
	for w, s := range stores {
		writers[w] = func() error {
			defer begin() // unblock the claimer even if the first write fails
			late := 0     // writes since claimed was closed
			for n := 0; late < 1000; n++ {
				select {
				case <-claimed:
					late++
				default:
				}
				if err := s.Write(ctx, f, key, fmt.Appendf(nil, "writer %d, value %d", w, n)); err != nil {
					return wantError("write 1 beside claim 2", err, fencedstore.ErrStale)
				}
				begin()
			}
			return errors.New("write 1 was never refused")
		}
	}
	return func() error { return firstError(runConcurrently(writers...)...) }
}

// claimDrainsKeys lets a newer holder claim while an older holder creates and deletes keys in turn.
// Once the claim has returned, no key may appear or disappear.
func claimDrainsKeys(ctx context.Context, e Env) error {
	s := e.New()
	handles := []fencedstore.Store{s, secondHandle(e, s)}
	return repeatRounds(func(i int) error {
		old := on(fmt.Sprint("r", i), 1, alice)
		newer := on(fmt.Sprint("r", i), 2, bob)
		if err := wantAccepted("claim 1", s.Claim(ctx, old)); err != nil {
			return err
		}
		// Each handle counts its writes. An even-numbered write creates a key, and the next write
		// deletes that key.
		writeNumber := make([]atomic.Int64, len(handles))
		name := func(w int) string { return fmt.Sprintf("k%d.%d.%d", i, w, writeNumber[w].Load()/2) }
		seen := make([]error, len(handles))
		keys := make([]string, len(handles))
		claimed := make(chan struct{})
		calls := []func() error{func() error {
			err := wantAccepted("claim 2", handles[i%2].Claim(ctx, newer))
			close(claimed)
			for w := range handles {
				keys[w] = name(w)
				_, seen[w] = s.Read(ctx, keys[w])
			}
			return err
		}}
		for w, s := range handles {
			calls = append(calls, func() error {
				for late := 0; late < 1000; writeNumber[w].Add(1) {
					select {
					case <-claimed:
						late++
					default:
					}
					value := []byte("made")
					if writeNumber[w].Load()%2 == 1 {
						value = nil
					}
					if err := s.Write(ctx, old, name(w), value); err != nil {
						return wantError("write 1 beside claim 2", err, fencedstore.ErrStale)
					}
				}
				return errors.New("write 1 was never refused")
			})
		}
		if err := firstError(runConcurrently(calls...)...); err != nil {
			return err
		}
		for w, k := range keys {
			if _, err := s.Read(ctx, k); errors.Is(err, fencedstore.ErrNotFound) != errors.Is(seen[w], fencedstore.ErrNotFound) {
				return fmt.Errorf("read of %q right after claim 2: %w; later: %w", k, orNoError(seen[w]), orNoError(err))
			}
		}
		return nil
	})
}

func writesSideBySide(ctx context.Context, e Env) error {
	const n = 8
	s := e.New()
	handles := []fencedstore.Store{s, secondHandle(e, s)}
	return repeatRounds(func(i int) error {
		f := on(fmt.Sprint("r", i), 5, alice)
		if err := wantAccepted("claim 5", s.Claim(ctx, f)); err != nil {
			return err
		}
		writes := make([]func() error, n)
		for w := range n {
			writes[w] = func() error {
				k := fmt.Sprintf("k%d.%d", i, w)
				return firstError(
					wantAccepted("write beside others of the holder", handles[w%2].Write(ctx, f, k, []byte(k))),
					wantValue(ctx, handles[w/2%2], k, k),
				)
			}
		}
		return firstError(runConcurrently(writes...)...)
	})
}
