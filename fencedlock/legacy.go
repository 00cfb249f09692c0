package fencedlock

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/health"
	"github.com/fenced-go/fenced/fencedlock/internal/legacy"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/internal/retry"
	"github.com/fenced-go/fenced/internal/shorten"
)

// legacyPoll is the mean interval at which a waiter polls for the old library's key
// (Options.Legacy). That library sends no wake-up messages.
const legacyPoll = 25 * time.Millisecond

// Legacy describes the lock that a service used before this package: redsync, bsm/redislock, or any
// other that sets one key with SET NX and an expiry. By default, such locks and a Locker's do not
// exclude each other. [docs/moving.md] has the steps of a rollout.
//
// With [Options.Legacy], every lock also takes the old library's key before it claims its fence.
// Renewals, releases and KeepFor apply to both keys, and a lock that loses its old key is lost.
// These limits apply:
//
//   - An old holder has no fence. If an old or a new holder outlasts its lease, or Redis loses the
//     old key, both may write.
//   - A new holder that crashes blocks old holders for Options.TTL, so set that to the old expiry.
//   - Old callers poll instead of queueing. To give them a chance, the Locker leaves a busy
//     resource free for a third of the time, in gaps of up to 250 ms. That can make a call exceed
//     MaxWait.
//   - Restart the old servers one at a time, and wait for Options.RenewEvery in between, so that
//     renewals can restore the old key.
//   - If an outage outlasts the lease of a call that waits for an old holder, the call starts over.
//     It can then exceed Options.MaxOutage by two or three TTLs.
//   - [Locker.Inspect], [Locker.List] and [Locker.ForceRelease] ignore the old key. [Locker.Check]
//     looks at the old servers too.
//   - [HandOver] and the calls that take a [Ticket] return [ErrConfig].
//
// Do not take the old lock inside [Locker.Do] instead. Nothing would renew it, and its loss would
// not end the context.
//
// [docs/moving.md]: https://github.com/fenced-go/fenced/blob/main/docs/moving.md
type Legacy struct {
	// Servers must connect to the same Redis servers and database as the old library. Pass one
	// client of any kind, or one for each redsync pool. A lock needs a majority of the servers. The
	// caller closes the clients.
	Servers []redis.UniversalClient
	// Prefix is the old library's key prefix: its Redis key is Prefix + resource. It has at most
	// 8 KiB. The default is none.
	Prefix string
}

func (o *Legacy) validate() error {
	if o == nil {
		return nil
	}
	if len(o.Servers) == 0 {
		return invalid("Options.Legacy.Servers", "is empty")
	}
	if i := slices.IndexFunc(o.Servers, func(c redis.UniversalClient) bool { return isNil(c) }); i >= 0 {
		return invalid(fmt.Sprintf("Options.Legacy.Servers[%d]", i), "is nil")
	}
	if len(o.Prefix) > shorten.Limit {
		return invalid("Options.Legacy.Prefix", shorten.Reason(o.Prefix))
	}
	return nil
}

// withLegacy wraps b and checker, so that both also cover the old library's key (Options.Legacy).
func (o *Options) withLegacy(b backend.Backend, checker health.Checker, now clock.Clock) (*legacy.Backend, health.Checker) {
	prefix := strings.Clone(o.Legacy.Prefix)
	check := health.Legacy{Checker: checker, Prefix: prefix}
	var members []quorum.Member
	for i, rdb := range o.Legacy.Servers {
		voter := redisnode.NewLegacyVoter(rdb, o.timeouts())
		addr := redisnode.Addr(rdb)
		if addr == "" || redisnode.UsesSentinel(rdb) {
			addr = fmt.Sprintf("Legacy.Servers[%d]", i)
		}
		members = append(members, quorum.Member{Addr: addr, Voter: voter})
		check.Servers = append(check.Servers, health.LegacyServer{Addr: addr, Node: voter.Node})
	}
	// NodesPersist lets a restarted server vote at once, as it does with the old library.
	check.Quorum = quorum.New(members, quorum.Config{TTL: o.TTL, NodesPersist: true, Timeouts: o.timeouts(), Clock: now, Logger: o.Logger})
	return legacy.New(b, o.Prefix, check.Quorum, prefix, now), check
}

// requestLegacy tries once to take the old library's key (Options.Legacy) for each resource in
// batch, and records errors in m.failure. first says that this is no retry.
//
// The caller must acquire the regular locks first. That way, waiters line up in our fair queue, and
// only the lock's holder polls for the old key.
func (l *Locker) requestLegacy(ctx context.Context, batch []*member, first bool) {
	ctx, cancel := batch[0].attemptContext(ctx, first)
	defer cancel()
	var asked []*member
	var refs []backend.LockRef
	for _, m := range batch {
		m.failure = nil
		if ref, ended := m.lock.lease.RequestLegacy(l.legacy.NewKeySession); ended == nil {
			asked = append(asked, m)
			refs = append(refs, ref)
		}
	}
	for i, result := range l.legacy.Take(ctx, refs, batch[0].req.TTL) {
		m := asked[i]
		reply := result.Reply
		switch {
		case result.Err != nil:
			m.failure = result.Err
		case reply.Status == backend.Granted:
			m.lock.lease.HoldLegacy(reply.Grant.FenceID, reply.SentAt)
			m.hasLegacy = true
			m.lastHeld = nil
		default:
			m.setHeldError(&HeldError{Resource: m.lock.fence.Resource, TTL: reply.Current.TTL, Legacy: true})
			m.failure = m.lastHeld
		}
	}
}

// yieldToLegacy pauses before taking the legacy key of a contended resource. Users of the old
// library only poll, and would never find the key free if our waiters took it back to back.
func (m *member) yieldToLegacy(ctx context.Context) error {
	if !m.contended {
		return nil
	}
	return m.locker.sleep(ctx, m.locker.legacy.Gap(m.req.Keys))
}

// waitForLegacy polls until it acquires the old library's key (Options.Legacy), the lock is lost,
// or limit is reached.
func (m *member) waitForLegacy(ctx context.Context, limit waitqueue.Limit) error {
	l := m.locker
	first := true
	for {
		_, err := l.retryUntilAnswered(ctx, nil, func(int) (*member, error) {
			l.requestLegacy(ctx, []*member{m}, first)
			first = false
			if !m.hasLegacy {
				m.unconfirmed = true
			}
			return m, m.failure
		})
		if !m.isHeld(err) || limit.Reached() {
			return err
		}
		if err := l.sleep(ctx, limit.Cap(legacyPoll/2+retry.Jitter(legacyPoll))); err != nil {
			return err
		}
	}
}
