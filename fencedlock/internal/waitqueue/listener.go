package waitqueue

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
)

// listener receives the wake-ups for all resources on one channel. Its goroutine runs from
// the first wait until IdleTimeout after the last.
type listener struct {
	pubsub  backend.PubSub
	mode    backend.PubSubMode
	timeout time.Duration
	now     clock.Clock
	tasks   *task.Group
	channel string
	id      string // names the channel in queue entries

	mu       sync.Mutex
	inboxes  inboxes
	settled  chan struct{}        // closed after the first attempt to subscribe; nil without the goroutine
	sub      backend.Subscription // nil while there is none
	lastUsed time.Duration
}

func newListener(b backend.Backend, prefix string, now clock.Clock, tasks *task.Group) *listener {
	id := newChannelID()
	l := &listener{timeout: b.Timeouts().Request(), now: now, tasks: tasks, channel: prefix + "wake:" + id, id: id, inboxes: inboxes{}}
	if pubsub, ok := b.(backend.PubSub); ok {
		l.pubsub, l.mode = pubsub, pubsub.PubSubMode()
	}
	if l.mode == backend.Direct {
		l.id = "!" + id
	}
	return l
}

func (l *listener) subscribed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sub != nil
}

func (l *listener) waker(*inbox) string {
	if !l.subscribed() {
		return ""
	}
	return l.id
}

func (l *listener) register(ctx context.Context, in *inbox) {
	l.mu.Lock()
	l.inboxes[in.holder] = in
	start := l.settled == nil && !l.tasks.Stopped() && l.mode != backend.Disabled
	if start {
		l.settled = make(chan struct{})
	}
	settled, subscribed := l.settled, l.sub != nil
	l.mu.Unlock()
	if start {
		l.tasks.Go(l.run)
	}
	if settled != nil && !subscribed {
		awaitSubscription(ctx, l.tasks, settled)
	}
}

func (l *listener) unregister(in *inbox) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.inboxes, in.holder)
	l.lastUsed = l.now().Mono
}

// run subscribes, and again after each failure, while there is demand.
func (l *listener) run() {
	reconnect := false
	for attempt := 1; l.keepRunning(); attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), l.timeout)
		sub, err := l.pubsub.Subscribe(ctx, l.channel)
		cancel()
		l.setSubscription(sub, reconnect)
		if err == nil {
			reconnect = true
			var delivered bool
			delivered, err = l.receive(sub)
			l.setSubscription(nil, false)
			sub.Close()
			if delivered || !errors.Is(err, errOnReplica) {
				attempt = 0
			}
		}
		if err != nil {
			retry.Sleep(retry.Backoff(attempt), nil, l.tasks.Done())
		}
	}
}

func (l *listener) setSubscription(sub backend.Subscription, reconnect bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	closeOnce(l.settled)
	if l.sub = sub; sub != nil && reconnect {
		l.inboxes.hintAll()
	}
}

var errOnReplica = errors.New("subscribed on a replica")

// receive delivers messages until sub breaks or is idle. On a primary a grant follows each
// probe. A subscriber on a replica is not counted and gets only probes, so two in a row mean
// that the primary has changed.
func (l *listener) receive(sub backend.Subscription) (delivered bool, _ error) {
	for probed := false; l.needed(); {
		event, err := sub.Receive()
		switch {
		case err != nil:
			return delivered, err
		case event.Payload == backend.Probe && probed:
			return delivered, errOnReplica
		case event.Payload == backend.Probe:
			probed = true
		case event.Payload != "":
			l.mu.Lock()
			l.inboxes.deliver(event.Payload, probed || l.mode != backend.Direct)
			l.mu.Unlock()
			probed, delivered = false, true
		}
	}
	return delivered, nil
}

func (l *listener) needed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.neededLocked()
}

func (l *listener) neededLocked() bool {
	return !l.tasks.Stopped() && (len(l.inboxes) > 0 || l.now().Mono-l.lastUsed < IdleTimeout)
}

// keepRunning is needed, but after false the next waiter starts a new goroutine.
func (l *listener) keepRunning() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.neededLocked() {
		return true
	}
	closeOnce(l.settled)
	l.settled = nil
	return false
}

func (l *listener) close() {
	l.mu.Lock()
	sub := l.sub
	l.mu.Unlock()
	if sub != nil {
		sub.Close() // blocks during a reconnect
	}
}
