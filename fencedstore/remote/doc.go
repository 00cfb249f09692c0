// Package remote is the protocol that carries fences, claims and refusals between services. The
// protocol does not depend on a transport. Packages httpfence and grpcfence are built on it.
//
// Applications need only [For], [Only], [OneWrite], [Options], [Finding] and the errors. You need
// the rest of this package only to add a transport.
//
// The protocol carries a fence, but does not check it against the mark. The receiving service's own
// store does that check, atomically with the write. A check in middleware would not be safe,
// because the handler can be paused between the check and the write.
//
// [docs/internals/formats.md] specifies the wire format.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
package remote
