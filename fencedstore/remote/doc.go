// Package remote is the protocol that carries fences, claims and refusals between services,
// independent of the transport. Packages httpfence and grpcfence are built on it. Applications need
// only [For], [Only], [OneWrite], [Options], [Finding] and the errors; the rest is for adding a
// transport.
//
// The protocol only carries a fence. The receiving service's own store checks it, inside the
// write: a check in middleware would be outdated by the time that a paused handler writes.
//
// [docs/internals/formats.md] specifies the wire format.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
package remote
