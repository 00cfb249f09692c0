// Package faults plans harm, records what the harmed did, and judges it.
//
// The package itself needs no servers. Its tests named Faults apply it to the whole
// system; docs/internals/testing.md says how to run them.
//
//	Plan     which fault begins when, and for how long, from a seed
//	Run      carries a plan out
//	History  what the workers asked for and what they were told
//	Path     the client, the call and the method of a write
//	Judge    compares the history with what the store has kept
//
// # What is judged
//
// A worker writes values that are all different, and remembers what it replaces.
// So the store's own account, the values in the order in which they were
// accepted, tells what went wrong without any trust in the lock or in the
// adapter: see [Rules]. Each rule has a test with a history that breaks it.
//
// Liveness is judged after the faults, and after each of the operator's commands: no
// worker and no name may stay in [History.Idle].
//
// Availability is judged by one healthy holder: it must not lose a lock that, by
// [RenewableFor], it could have renewed.
//
// # Time
//
// All workers run on one machine, so that their wall clocks can be compared. Only
// intervals that do not overlap are put in an order.
package faults
