// Billing shows why a nightly job needs a fence. A worker stalls for longer than its lease,
// between reading an account and writing its invoice. Another takes over and finishes. Then the
// first wakes up, and writes.
//
//	go run ./examples/billing            the write is refused
//	go run ./examples/billing -unsafe    a plain lock and no unique constraint: duplicate invoices
//	go run ./examples/billing -h         real servers, other flags, and exit codes
//
// The code to copy is in the folder service. internal/demo only pauses its workers, prints
// the timeline and audits the books.
package main

import "github.com/fenced-go/fenced/examples/billing/internal/demo"

func main() { demo.Main() }
