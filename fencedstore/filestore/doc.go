// Package filestore fences whole files in a local directory on Linux. Files lie at ordinary
// paths, where any program can read them.
//
// Each tenure has a staging directory, and every change is one rename out of it or into it. A
// claim removes the staging directories of older tenures, so the kernel fails their renames.
// No lock is held between system calls: a stopped holder cannot block its successor.
//
// [Store.Forget] removes the records of finished resources, and [Store.Check] looks at the set-up.
//
// The store's records are in the subdirectory .fenced. docs/stores.md has their layout and the
// store's limits.
package filestore
