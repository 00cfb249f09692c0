// Command quorum compares fencedlock's quorum lock with redsync on five real Redis servers. Zero,
// one or two of the servers are frozen: they accept connections, but never reply.
//
// It times the acquire and the release of an uncontended lock separately. The variants are:
//
//	fenced            fencedlock.NewQuorum, with go-redis' default options
//	redsync           github.com/go-redsync/redsync, with default options
//	redsync-failfast  redsync with WithFailFast
//	redsync-50ms      redsync with go-redis timeouts of 50 ms and no retries
//
// In the output, each name is followed by the number of frozen servers. redsync issues no fences.
// With default options and a frozen server, it takes seconds per operation, so that case is timed
// only once.
package main
