// Package unsafedesigns has only tests: they show how simpler designs of the guard fail.
//
// Each test plays one interleaving twice: with SQL that looks right and lets an older holder
// through, and with the guard. The order is deterministic: each step starts once the previous step
// has finished or is blocked on a lock. The table in docs/internals/design.md lists the designs.
package unsafedesigns
