// Package httpfence carries fences over HTTP, so that an API refuses a caller that has lost its lock.
//
// The caller puts a [Claimer] among its lock's stores, and sends its requests through
// [NewClient]. The service mounts [NewClaimHandler], wraps its handlers in [Require], and answers
// errors with [WriteError]. The service's own store checks the fence.
//
// A fence is a secret, but it does not authenticate the caller: use TLS, and authenticate callers
// as usual. [docs/stores.md] has the limits, and [docs/internals/formats.md] the wire format.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/stores.md]: https://github.com/fenced-go/fenced/blob/main/docs/stores.md
package httpfence
