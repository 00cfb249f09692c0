package backend

import (
	"context"
	"time"
)

const (
	// PresenceCheck is the message that grant.lua publishes before a grant, to see whether the
	// waiter is still subscribed.
	PresenceCheck = "?"
	// HintNow, followed by a waiter's holder ID, tells that waiter that the lock is free and
	// reserved for it.
	HintNow = ":now "
	// HintSoon, followed by a waiter's holder ID, tells that waiter to retry after FirstLease. If
	// the waiter ahead of it is dead, the lock then becomes free without a further message.
	HintSoon = ":soon "
	// PingInterval is how long a subscription may be silent before it is pinged, and how
	// long the reply may take.
	PingInterval = 3 * time.Second
)

// PubSubMode says how messages reach subscribers.
type PubSubMode uint8

const (
	// Disabled means that messages may not arrive at all.
	Disabled PubSubMode = iota
	// Broadcast means that messages reach all servers, so the publisher cannot count subscribers.
	Broadcast
	// Direct means that the publisher sees every subscriber, and can skip dead waiters.
	Direct
)

// PubSub is a Backend that can wake waiters.
type PubSub interface {
	PubSubMode() PubSubMode
	// Subscribe returns once the server has confirmed the subscription.
	Subscribe(ctx context.Context, channel string) (Subscription, error)
}

// PubSubGroup is a Backend with several servers that each publish their own wake-ups: a quorum.
type PubSubGroup interface {
	// PubSubs returns the servers, and at how many of them a waiter has to listen.
	PubSubs() (servers []PubSub, need int)
}

// ShardedPubSub is a Backend that may support sharded Pub/Sub, where a lock's channels are on the
// same Cluster node as its key. The publisher can then count subscribers, as in [Direct] mode.
type ShardedPubSub interface {
	// ShardOf names the server of key. It returns false if channels cannot be sharded.
	ShardOf(ctx context.Context, key string) (server string, ok bool)
	// ConnectShard connects to the server of key.
	ConnectShard(ctx context.Context, key string) (ShardConn, error)
	// ReloadTopology refreshes the slot map in the background.
	ReloadTopology(ctx context.Context)
}

// Subscription is a Pub/Sub connection.
type Subscription interface {
	// Receive returns the next event, or the zero Event after PingInterval. An error is final.
	Receive() (Event, error)
	// Close also interrupts Receive.
	Close()
}

// ShardConn is a Subscription to any number of channels of one server. Receive confirms
// each change.
type ShardConn interface {
	Subscription
	Subscribe(ctx context.Context, channel string) error
	Unsubscribe(ctx context.Context, channel string) error
}

// Event is what a Subscription receives.
type Event struct {
	Kind             EventKind
	Channel, Payload string
}

// EventKind is the type of an Event.
type EventKind uint8

// The kinds of Event.
const (
	Message EventKind = iota + 1
	Subscribed
	Unsubscribed // on request, or because the hash slot moved
	Redirected   // a Subscribe got a transient error such as MOVED; the channel is unknown
)
