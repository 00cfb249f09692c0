// Package unsafedesigns has only tests: they show how simpler designs of the guard fail.
//
// Each test plays one interleaving twice: with SQL that looks right and lets an older
// holder through, and with the guard. Nothing is left to chance: a step begins when the
// step before has ended, or when the server says that it waits for a lock. The table in
// docs/internals/design.md lists the designs.
package unsafedesigns
