// Package grpcfence carries fences over gRPC, so that a service refuses a caller that has lost
// its lock.
//
// The caller dials with [DialOptions] and puts a [Claimer] among its lock's stores. The service
// uses [ServerOptions] and [RegisterClaimService]. A handler calls [remote.For] with the resource
// that it changes, writes through the service's own store, and returns that store's error. A
// stream keeps the fences that it was opened with, and each of its writes is checked.
//
// A fence is a secret, but it does not authenticate the caller: use TLS, and authenticate callers
// as usual. docs/stores.md in the main module has the wire format and the limits.
package grpcfence
