package backend

import (
	"context"
	"time"
)

const (
	// PresenceCheck is the message that grant.lua publishes before a grant, to see whether the
	// waiter is still subscribed.
	PresenceCheck = "?"
	// HintNow tells a waiter that the lock is free and reserved for it. The waiter's holder ID
	// follows.
	HintNow = ":now "
	// HintSoon tells the second waiter in line to poll in half a second (FirstLease). The
	// recipient's holder ID follows.
	//
	// The poll is needed in case the first waiter has crashed: its lock would expire without a
	// wake-up message.
	HintSoon = ":soon "
	// PingInterval is how long a subscription may be silent before it is pinged, and how
	// long the reply may take.
	PingInterval = 3 * time.Second
)

// PubSubMode says how messages reach subscribers.
type PubSubMode uint8

const (
	// Disabled means that Pub/Sub is not usable with this client, so waiters only poll.
	Disabled PubSubMode = iota
	// Broadcast means that messages reach subscribers on all servers. PUBLISH counts only the
	// subscribers on its own server, so a count of zero does not prove that a waiter is dead.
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
	// PubSubs returns the servers, and how many of them a waiter must subscribe to before it can
	// rely on wake-ups.
	PubSubs() (servers []PubSub, need int)
}

// ShardedPubSub is a Backend that may support a Cluster's sharded Pub/Sub. Waiters subscribe on the
// node that stores their lock, so that node can tell which of them are still alive.
type ShardedPubSub interface {
	// ShardOf returns the address of the server that stores key, or false if sharded Pub/Sub is
	// unavailable.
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

// ShardConn is a Subscription to any number of channels of one server. Subscribe and Unsubscribe
// only send the command; the server's confirmation arrives as an Event from Receive.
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

// EventKind distinguishes published messages from subscription changes.
type EventKind uint8

// An Event is either a published message or a change in a subscription's state.
const (
	Message EventKind = iota + 1
	Subscribed
	Unsubscribed // on request, or because the hash slot moved
	// Redirected means that a Subscribe got a transient error such as MOVED. The error does not
	// name the channel, so Event.Channel is empty.
	Redirected
)
