// Package bridge has what the lock and the stores of one process tell each other beside the public
// contract of fencedstore. A store learns more about a lock from its [Lease]. A lock learns from
// [ReportGuard] and [ReportRefusal] what has become of its fence.
//
// ARCHITECTURE.md gives the reason for each channel, and the test that notices its loss.
package bridge
