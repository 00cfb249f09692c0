package redisnode

import (
	"context"
	"errors"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// PubSubMode implements [backend.PubSub]. A Cluster publishes to all nodes but counts the
// subscribers of one. A Ring publishes on one server, which need not be the subscriber's.
func (n *Node) PubSubMode() backend.PubSubMode {
	switch n.pools.(type) {
	case *redis.Client:
		return backend.Direct
	case *redis.Ring, nil:
		return backend.Disabled
	default:
		return backend.Broadcast
	}
}

// Subscribe implements [backend.PubSub].
func (n *Node) Subscribe(ctx context.Context, channel string) (backend.Subscription, error) {
	sub := n.pools.Subscribe(ctx)
	err := sub.Subscribe(ctx, channel)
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
	return &subscription{node: n, sub: sub}, nil
}

// ShardOf implements [backend.ShardedPubSub].
func (n *Node) ShardOf(ctx context.Context, key string) (string, bool) {
	if n.unsharded.Load() {
		return "", false
	}
	return n.clusterPrimary(ctx, key)
}

// ConnectShard implements [backend.ShardedPubSub].
func (n *Node) ConnectShard(ctx context.Context, key string) (backend.ShardConn, error) {
	primary, err := n.PrimaryFor(ctx, key)
	if err != nil {
		return nil, err
	}
	return &shardConn{subscription{node: n, sub: primary.SSubscribe(ctx)}}, nil
}

// subscription reads from the connection itself, because the Go channel of go-redis drops
// messages when it is full.
type subscription struct {
	node   *Node
	sub    *redis.PubSub
	pinged bool
}

// Receive implements [backend.Subscription].
func (s *subscription) Receive() (backend.Event, error) {
	ctx, cancel := context.WithTimeout(context.Background(), backend.PingInterval+s.node.timeouts.Request()) // it may reconnect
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
		return backend.Event{Kind: backend.Message, Channel: m.Channel, Payload: m.Payload}, nil
	case *redis.Subscription:
		if strings.HasSuffix(m.Kind, "unsubscribe") {
			return backend.Event{Kind: backend.Unsubscribed, Channel: m.Channel}, nil
		}
		return backend.Event{Kind: backend.Subscribed, Channel: m.Channel}, nil
	}
	return backend.Event{}, nil
}

// Close implements [backend.Subscription].
func (s *subscription) Close() { _ = s.sub.Close() }

// shardConn uses sharded Pub/Sub, which Redis has from version 7.
type shardConn struct{ subscription }

// Subscribe implements [backend.ShardConn].
func (c *shardConn) Subscribe(ctx context.Context, channel string) error {
	return c.sub.SSubscribe(ctx, channel)
}

// Unsubscribe implements [backend.ShardConn].
func (c *shardConn) Unsubscribe(ctx context.Context, channel string) error {
	return c.sub.SUnsubscribe(ctx, channel)
}

// Receive implements [backend.Subscription].
func (c *shardConn) Receive() (backend.Event, error) {
	event, err := c.subscription.Receive()
	if _, refused := errors.AsType[redis.Error](err); refused && asLoginError(err) == nil {
		if backend.IsTransient(classifyReply(err)) {
			return backend.Event{Kind: backend.Redirected}, nil
		}
		c.node.unsharded.Store(true) // the server is too old, or the user lacks the right
	}
	return event, err
}
