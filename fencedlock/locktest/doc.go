// Package locktest helps you to test programs that use package fencedlock. A [Server] is a Redis
// that runs in the test's own process. The type [Faults] injects failures into a Redis client's
// requests, such as an error or a lost reply.
//
// This unit test runs a job that loses its lock before it writes:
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
// [Server.Steal] gives the lock to another holder, with a higher fence. The old holder notices the
// loss at its next renewal. Its context then ends with a *fencedlock.LostError. To make the holder
// notice the loss at once, call Renew on the lock.
//
// In a hand-over, fencedlock.HandOver turns a lock into a value, the ticket, with which another
// process takes the lock. You can test two kinds of failure:
//
//   - To make a ticket expire, call [Server.Expire] with the ticket's resource.
//   - To inject a failure into a hand-over, call faults.Only(locktest.Pass), and then set a fault
//     such as [Faults.FailNext]. [Pass] names the requests that pass a lock on: they create, take
//     or discard a ticket. [Faults.Only] limits the fault to those requests.
//
// # What it does not do
//
// The server is miniredis, an imitation of Redis. It can show that a program handles a lost lock.
// It cannot show that the lock itself is correct.
//
// The server runs all commands under one mutex, so do not measure speed on it. If a test locks more
// than 2,000 resources in one call, use a real Redis.
//
// A test that waits for a lock must be a 64-bit program. Waiting increments the fence counter, and
// miniredis counts in an int, which is too small for a fence in a 32-bit program. The acquire or
// release then fails with "value is not an integer or out of range".
//
// # Fake time
//
// Under testing/synctest, TTLs, delays and schedules follow the bubble's clock. Start the Server
// inside the bubble, or the test panics. Connect with [Server.Locker] or [Server.Client], and wait
// for your goroutines before the test ends. The clock stands still while a goroutine waits for a
// socket, so the test hangs if it calls [Server.Addr], or uses a real database.
//
// [docs/testing.md] shows a month of a schedule, and tests with SQL mocks and with a database.
//
// # Errors
//
// The errors that [Faults.FailNext] and [Faults.LoseReply] inject match [ErrInjected], unless the
// test passes an error of its own. To imitate an error reply of Redis, pass a [ServerError].
//
// # Concurrency
//
// Server and Faults are safe for concurrent use.
//
// [docs/testing.md]: https://github.com/fenced-go/fenced/blob/main/docs/testing.md
package locktest
