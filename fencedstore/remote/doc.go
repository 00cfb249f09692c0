// Package remote is the protocol that carries fences, claims and refusals between services. The
// protocol does not depend on a transport. Packages httpfence and grpcfence are built on it.
//
// Apart from the errors, an application needs only these parts of the package:
//
//   - A handler calls [For] to select the fence of the resource that it will change.
//   - A caller that holds many locks calls [Only] to send just some of the fences.
//   - A caller whose client retries requests calls [OneWrite], so that a refused retry does not
//     hide that an earlier attempt may have succeeded.
//   - [Options] sets the highest fence ID that is accepted, and the logger.
//   - A [Finding] is a warning about a client's settings.
//
// You need the rest of this package only to add a transport.
//
// The protocol carries a fence, but does not check whether it is stale. The receiving service's own
// store does that check, atomically with the write. A check in middleware would not be safe,
// because the handler can be paused between the check and the write.
//
// [docs/internals/formats.md] specifies the wire format.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
package remote
