// Package grpcfence carries fences over gRPC, so that a service refuses a caller that has lost its
// lock.
//
// The caller dials with [DialOptions], and passes the connection to [NewClaimer]. The caller adds
// the resulting [Claimer] to its lock's Options.Stores. The Claimer then claims each new fence at
// the service's stores.
//
// The service uses [ServerOptions] and [RegisterClaimService]. Each handler of the service does
// three things:
//
//  1. It calls remote.For(ctx, resource) with the resource that it will change. [remote.For], from
//     package fencedstore/remote, returns the context to write with. The call fails if the caller
//     has sent no fence for that resource.
//  2. It writes through the service's own store, which checks the fence.
//  3. It returns the error of that store.
//
// A stream keeps the fences that it was opened with. The store checks those fences at each write of
// the stream's handler.
//
// A fence is a secret, but it does not authenticate the caller. Use TLS, and authenticate callers
// as usual. In the main module, [docs/apis.md] lists the limits, and [docs/internals/formats.md]
// specifies the wire format.
//
// Fences are sent in headers, and grpc-go plans to lower its default limit for headers to 8 KB. If
// callers send many fences in one request, set grpc.MaxHeaderListSize in the service.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/apis.md]: https://github.com/fenced-go/fenced/blob/main/docs/apis.md
package grpcfence
