// Package storetest has the conformance tests for implementations of [fencedstore.Store]. Each rule
// of that contract has one named test case.
//
// To test your store, pass a [Harness] to [Run]:
//
//	func TestConformance(t *testing.T) {
//		storetest.Run(t, storetest.Harness{
//			New: func(tb testing.TB) fencedstore.Store { return openFresh(tb) },
//			Reopen: func(tb testing.TB, s fencedstore.Store) fencedstore.Store { … },
//		})
//	}
//
// Most of the cases check one step of this sequence:
//
//  1. Holder A claims fence 41, and writes several times.
//  2. Holder B claims fence 42, while one write of A is still in flight.
//  3. That write either takes effect before B's claim returns, or fails with a
//     *fencedstore.StaleError.
//  4. B reads A's last value, and writes a new value.
//  5. A writes again, and gets a *fencedstore.StaleError. B's value stays.
//
// # Guarantees
//
// Every case is able to fail. To prove that, the tests of this package run each case against a
// store that breaks the case's rule.
//
// # What it does not do
//
// A case can show that a store breaks a rule. It cannot show that a store never breaks the rule.
// The cases with concurrent calls find a race only if the race happens during the test. So a store
// needs its own tests for rare events, such as a failover or a full disk.
//
// The cases call the methods of [fencedstore.Store]: Claim, Write and Read. If you set
// Harness.Forget and Harness.Check, the cases also test your store's Forget and Check. They do not
// cover any other method of your store.
//
// # Concurrency
//
// Each case makes a store of its own, so cases may run in parallel. See [Harness.Parallel].
package storetest
