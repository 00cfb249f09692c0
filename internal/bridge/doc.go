// Package bridge lets the locks and stores of one process share information outside the public API
// of fencedstore. A store learns more about a lock from its [Lease] and its [Origin]. Through
// [ReportGuard] and [ReportRefusal], a lock learns whether its fence was used or refused.
//
// docs/internals/channels.md gives the reason for each mechanism, and the test that covers it.
package bridge
