// Package httpfence carries fences over HTTP, so that an API refuses a caller that has lost its
// lock.
//
// The caller sends its requests with a client from [NewClient]. The caller also makes a [Claimer]
// with [NewClaimer], and adds the Claimer to its lock's Options.Stores. The Claimer then claims
// each new fence at the service's stores.
//
// The service mounts the handler from [NewClaimHandler], and wraps its own handlers in [Require].
// Those handlers send errors with [WriteError]. The service's own store checks the fence.
//
// A fence is a secret, but it does not authenticate the caller. Use TLS, and authenticate callers
// as usual. [docs/apis.md] lists the limits. [docs/internals/formats.md] specifies the wire
// format.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/apis.md]: https://github.com/fenced-go/fenced/blob/main/docs/apis.md
package httpfence
