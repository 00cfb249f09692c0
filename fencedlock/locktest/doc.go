// Package locktest helps to test programs that use package fencedlock: a Redis
// in the test's own process, and faults on the way to it.
//
//	test                        holder                 locktest.Server
//	                            Acquire ─────────────▶ lock, fence 41
//	Steal ───────────────────────────────────────────▶ lock, fence 42
//	                            next renewal ────────▶ taken
//	                            its context ends, *fencedlock.LostError
//
// A unit test of a job that loses its lock half way:
//
//	server, store := locktest.Start(t), memstore.New()
//	locker := server.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//
//	err := locker.Do(t.Context(), "invoices", nil, func(ctx context.Context, f fencedstore.Fence) error {
//		successor := server.Steal(t, "invoices")
//		if err := store.Claim(ctx, successor); err != nil {
//			return err
//		}
//		return store.Write(ctx, f, "invoice/7", []byte("30"))
//	})
//	if !errors.Is(err, fencedstore.ErrStale) {
//		t.Errorf("got %v, want the store to refuse the job", err)
//	}
//
// The holder notices the loss at its next renewal. To make it notice at once, call Renew on the
// lock.
//
// To test a hand-over, end a ticket with [Server.Expire], or select the requests of both sides with
// [Faults.Only] and [Pass].
//
// # What it does not do
//
// The server is miniredis, an imitation of Redis. It can show that a program handles a lost lock,
// but not that the lock itself is correct. It runs under one mutex, so do not measure speed on it.
// Test sets of more than 2,000 names on a real Redis. TTLs run by the clock of the process.
//
// # Errors
//
// The faults of [Faults.FailNext] and [Faults.LoseReply] match [ErrInjected], unless the test
// passes an error of its own; see [ServerError].
//
// # Concurrency
//
// Server and Faults are safe for concurrent use.
package locktest
