package redisnode

import (
	"context"
	"errors"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// PubSubMode implements [backend.PubSub]. The scripts detect dead waiters by the subscriber count
// that PUBLISH returns, so the mode depends on the client:
//
//   - One server is Direct: the count is exact.
//   - A Cluster is Broadcast: messages reach all nodes, but the count covers only one.
//   - A Ring is Disabled: a message reaches one server, and the subscriber may be on another.
func (n *Node) PubSubMode() backend.PubSubMode {
	switch n.rdb.(type) {
	case *redis.Client:
		return backend.Direct
	case *redis.Ring:
		return backend.Disabled
	default:
		return backend.Broadcast
	}
}

// wakeInfix is the middle of a wake-up channel's name. The part before it comes from the lock's
// key, and the part after it identifies the subscriber.
const wakeInfix = "wake:"

// cutChannel splits the name of a Pub/Sub channel just before its last "wake:".
func cutChannel(channel string) (stem, waker string) {
	i := max(strings.LastIndex(channel, wakeInfix), 0)
	return channel[:i], channel[i:]
}

// Subscribe implements [backend.PubSub]. grant.lua derives the channel from the lock's key, which
// hooks may have rewritten. Hooks do not see SUBSCRIBE, so Subscribe applies the same rewrite to
// channel.
func (n *Node) Subscribe(ctx context.Context, channel string) (backend.Subscription, error) {
	prefix, waker := cutChannel(channel)
	h := n.currentHooks()
	key := prefix + "{wake}:lock"
	names, err := n.resolveNames(ctx, key)
	if err != nil {
		return nil, err
	}
	stem, _, _ := strings.Cut(names.actualKey(key), "{")
	sub := n.rdb.Subscribe(ctx)
	err = sub.Subscribe(ctx, stem+waker)
	if err == nil {
		_, err = sub.ReceiveTimeout(ctx, n.timeouts.Command)
	}
	if err != nil {
		if isTimeout(err) {
			n.rediscover()
		}
		_ = sub.Close()
		return nil, err
	}
	return &subscription{node: n, hooks: h, sub: sub, ownChannel: func(string) string { return channel }}, nil
}

// tryPublish is a script that tests whether the ACL lets grant.lua publish wake-ups. It uses a
// channel without waiters.
const tryPublish = `local heard = redis.pcall('PUBLISH', string.match(KEYS[1], '^[^{]*') .. 'wake:check', '?')
return type(heard) == 'number' and 'allowed' or 'denied'`

// DeniesWakeUps reports whether the ACL denies SUBSCRIBE or PUBLISH on the wake-up channels under
// prefix. key is any lock key with that prefix. Other failures, such as timeouts, give false.
func (n *Node) DeniesWakeUps(ctx context.Context, prefix, key string) bool {
	if n.PubSubMode() == backend.Disabled {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, n.timeouts.Request())
	defer cancel()
	reply, err := n.process(ctx, command{key: key, args: []any{"eval", tryPublish, 1, key}})
	if err == nil && reply == "denied" {
		return true
	}
	sub, err := n.Subscribe(ctx, prefix+wakeInfix+"check")
	if err != nil {
		return redis.HasErrorPrefix(err, "NOPERM")
	}
	sub.Close()
	return false
}

// ShardOf implements [backend.ShardedPubSub].
func (n *Node) ShardOf(ctx context.Context, key string) (string, bool) {
	if n.unsharded.Load() || n.currentHooks().knownKeys().opaque {
		return "", false
	}
	return n.clusterPrimary(ctx, key)
}

// ConnectShard implements [backend.ShardedPubSub].
func (n *Node) ConnectShard(ctx context.Context, key string) (backend.ShardConn, error) {
	h := n.currentHooks()
	names, err := n.resolveNames(ctx, key)
	if err != nil {
		return nil, err
	}
	primary, err := n.PrimaryFor(ctx, key)
	if err != nil {
		return nil, err
	}
	return &shardConn{subscription{node: n, hooks: h, sub: primary.SSubscribe(ctx), ownChannel: names.ownShardChannel}, names}, nil
}

// actualShardChannel returns a sharded channel's name in Redis. grant.lua derives that name from
// the lock's key, which the application's hooks may have rewritten.
func (m keyMap) actualShardChannel(channel string) string {
	stem, waker := cutChannel(channel)
	key := m.actualKey(stem + "lock")
	return key[:len(key)-len("lock")] + waker
}

// ownShardChannel converts a sharded channel's name in Redis back to the name that the caller
// subscribed with.
func (m keyMap) ownShardChannel(actual string) string {
	stem, waker := cutChannel(actual)
	return m.ownKey(stem[:max(len(stem)-len(m.after), 0)]) + waker
}

var errHookAdded = errors.New("the client has a new hook, which may rename the channel")

// subscription reads Pub/Sub messages directly from the connection, because go-redis'
// PubSub.Channel drops messages when its buffer is full.
type subscription struct {
	node       *Node
	hooks      *hookState // the hooks at the time of subscribing; a later hook may rename the channels
	ownChannel func(actual string) string
	sub        *redis.PubSub
	pinged     bool
}

// Receive implements [backend.Subscription].
func (s *subscription) Receive() (backend.Event, error) {
	if s.node.hooks.Load().keys != s.hooks.keys {
		return backend.Event{}, errHookAdded
	}
	// Allow extra time, because ReceiveTimeout may have to reconnect.
	ctx, cancel := context.WithTimeout(context.Background(), backend.PingInterval+s.node.timeouts.Request())
	defer cancel()
	received, err := s.sub.ReceiveTimeout(ctx, backend.PingInterval)
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() && !s.pinged {
		s.pinged = true
		return backend.Event{}, s.sub.Ping(ctx)
	}
	if err != nil {
		return backend.Event{}, err
	}
	s.pinged = false
	switch m := received.(type) {
	case *redis.Message:
		return backend.Event{Kind: backend.Message, Channel: s.ownChannel(m.Channel), Payload: m.Payload}, nil
	case *redis.Subscription:
		if strings.HasSuffix(m.Kind, "unsubscribe") {
			return backend.Event{Kind: backend.Unsubscribed, Channel: s.ownChannel(m.Channel)}, nil
		}
		return backend.Event{Kind: backend.Subscribed, Channel: s.ownChannel(m.Channel)}, nil
	}
	return backend.Event{}, nil
}

// Close implements [backend.Subscription].
func (s *subscription) Close() { _ = s.sub.Close() }

// shardConn uses sharded Pub/Sub, which Redis has from version 7.
type shardConn struct {
	subscription
	names keyMap
}

// Subscribe implements [backend.ShardConn].
func (c *shardConn) Subscribe(ctx context.Context, channel string) error {
	return c.sub.SSubscribe(ctx, c.names.actualShardChannel(channel))
}

// Unsubscribe implements [backend.ShardConn].
func (c *shardConn) Unsubscribe(ctx context.Context, channel string) error {
	return c.sub.SUnsubscribe(ctx, c.names.actualShardChannel(channel))
}

// Receive implements [backend.Subscription].
func (c *shardConn) Receive() (backend.Event, error) {
	event, err := c.subscription.Receive()
	if _, refused := errors.AsType[redis.Error](err); refused && asLoginError(err) == nil {
		if backend.IsTransient(classifyReply(err)) {
			return backend.Event{Kind: backend.Redirected}, nil
		}
		c.node.unsharded.Store(true) // the server does not support SSUBSCRIBE, or the ACL denies it
	}
	return event, err
}
