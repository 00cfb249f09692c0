package backendtest

import (
	"context"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

type subscription struct {
	memory   *Memory
	channel  string
	messages chan string
	closed   chan struct{}
}

// PubSubMode implements [backend.PubSub].
func (*Memory) PubSubMode() backend.PubSubMode { return backend.Direct }

// Subscribe implements [backend.PubSub].
func (m *Memory) Subscribe(_ context.Context, channel string) (backend.Subscription, error) {
	if m.RefuseSubscribe.Load() {
		return nil, ErrDown
	}
	s := &subscription{memory: m, channel: channel, messages: make(chan string, 1000), closed: make(chan struct{})}
	m.Edit(func(model *Model) { model.Listeners[channel], m.subs = s.messages, append(m.subs, s) })
	return s, nil
}

// Subscribers counts the open subscriptions.
func (m *Memory) Subscribers() int { return locked(m, func() int { return len(m.model.Listeners) }) }

// LastSubscription returns the most recent subscription.
func (m *Memory) LastSubscription() backend.Subscription {
	return locked(m, func() *subscription { return m.subs[len(m.subs)-1] })
}

// Receive implements [backend.Subscription].
func (s *subscription) Receive() (backend.Event, error) {
	select {
	case text := <-s.messages:
		if !s.memory.DropMessages.Load() {
			return backend.Event{Kind: backend.Message, Channel: s.channel, Payload: text}, nil
		}
	case <-time.After(backend.PingInterval):
	case <-s.closed:
		return backend.Event{}, ErrDown
	}
	return backend.Event{}, nil
}

// Close implements [backend.Subscription].
func (s *subscription) Close() {
	if s.memory.SlowClose.Load() {
		time.Sleep(3 * time.Second)
	}
	s.memory.Edit(func(model *Model) {
		if model.Listeners[s.channel] == s.messages {
			delete(model.Listeners, s.channel)
			close(s.closed)
		}
	})
}

// Sharded adds a [backend.ShardedPubSub] whose events the test sends.
type Sharded struct {
	*Memory
	Server     string // of all keys
	ConnectErr error
	Fragile    bool // each connection breaks after its first Subscribe
	Reloads    int
	Conns      []*ShardConn
}

// ShardOf implements [backend.ShardedPubSub].
func (s *Sharded) ShardOf(context.Context, string) (string, bool) { return s.Server, true }

// ReloadTopology implements [backend.ShardedPubSub].
func (s *Sharded) ReloadTopology(context.Context) { s.Reloads++ }

// ConnectShard implements [backend.ShardedPubSub].
func (s *Sharded) ConnectShard(context.Context, string) (backend.ShardConn, error) {
	if s.ConnectErr != nil {
		return nil, s.ConnectErr
	}
	c := &ShardConn{Events: make(chan backend.Event, 10), fragile: s.Fragile}
	s.Conns = append(s.Conns, c)
	return c, nil
}

// ShardConn records its subscriptions.
type ShardConn struct {
	Events       chan backend.Event
	Joined, Left []string
	Stuck        bool // Unsubscribe waits until its context ends
	fragile      bool
	once         sync.Once
}

// Subscribe implements [backend.ShardConn].
func (c *ShardConn) Subscribe(ctx context.Context, channel string) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c.Joined = append(c.Joined, channel)
	c.Events <- backend.Event{Kind: backend.Subscribed, Channel: channel}
	if c.fragile {
		c.Close()
	}
	return nil
}

// Unsubscribe implements [backend.ShardConn].
func (c *ShardConn) Unsubscribe(ctx context.Context, channel string) error {
	if c.Stuck {
		<-ctx.Done()
		return ctx.Err()
	}
	c.Left = append(c.Left, channel)
	c.Events <- backend.Event{Kind: backend.Unsubscribed, Channel: channel}
	return nil
}

// Receive implements [backend.Subscription].
func (c *ShardConn) Receive() (backend.Event, error) {
	event, ok := <-c.Events
	if !ok {
		return event, ErrDown
	}
	return event, nil
}

// Close implements [backend.Subscription].
func (c *ShardConn) Close() { c.once.Do(func() { close(c.Events) }) }
