// Package grpcfence carries fences over gRPC, so that a service refuses a caller that has lost
// its lock.
//
// The caller dials with [DialOptions] and puts a [Claimer] among its lock's stores. The service
// uses [ServerOptions] and [RegisterClaimService]. A handler calls [remote.For] with the resource
// that it changes, writes through the service's own store, and returns that store's error. A
// stream keeps the fences that it was opened with, and each of its writes is checked.
//
// A fence is a secret, but it does not authenticate the caller: use TLS, and authenticate callers
// as usual. In the main module, [docs/stores.md] has the limits, and [docs/internals/formats.md] the
// wire format.
//
// grpc-go plans to lower its default limit for headers to 8 KB, so set grpc.MaxHeaderListSize at a
// service that gets large sets of fences.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/stores.md]: https://github.com/fenced-go/fenced/blob/main/docs/stores.md
package grpcfence
