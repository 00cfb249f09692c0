// Package storetest is the conformance kit of [fencedstore.Store]: one named
// case for each sentence of the contract.
//
// An adapter's test is a Harness and one call:
//
//	func TestConformance(t *testing.T) {
//		storetest.Run(t, storetest.Harness{
//			New: func(tb testing.TB) fencedstore.Store { return openFresh(tb) },
//			Reopen: func(tb testing.TB, s fencedstore.Store) fencedstore.Store { … },
//		})
//	}
//
// Most of the cases check one step of this:
//
//	holder A, fence 41          store                  holder B, fence 42
//	claim 41 ─────────────────▶ mark 41
//	write, write, write ──────▶ value A
//	                            mark 42 ◀───────────── claim 42
//	a write still in flight ──▶ *StaleError, or done
//	                            before the claim returned
//	                            value A ─────────────▶ read
//	                            value B ◀───────────── write
//	write ────────────────────▶ *StaleError, value B stays
//
// # Guarantees
//
// Every case can fail: the kit's own tests run it against a store that breaks its rule.
//
// # What it does not do
//
// A case can show that a store breaks a rule, but not that it never does. The racing cases find
// gaps only by trying, so a store needs its own tests for rare events, such as a failover or a full
// disk. The kit drives the small interface, and Forget and Check through the Harness: other methods
// of an adapter are not covered.
//
// # Concurrency
//
// Each case makes a store of its own, so cases may run in parallel; see [Harness.Parallel].
package storetest
