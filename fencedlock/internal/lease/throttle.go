package lease

import (
	"errors"
	"maps"
	"sync"
	"time"
)

const (
	// maxSilentBatches bounds the batches in flight to a silent server.
	maxSilentBatches = 2
	// silentAfter is how long without any reply makes a server silent. A slower one that
	// keeps replying is only busy.
	silentAfter = 250 * time.Millisecond
	// forgetAfter is how long an unused server is remembered.
	forgetAfter = time.Minute
)

var errThrottled = errors.New("fencedlock: not sent, because the server has not answered others")

// throttle keeps a silent server from occupying all senders.
type throttle struct {
	mu      sync.Mutex
	servers map[string]*serverLoad
}

type serverLoad struct {
	inFlight   int
	lastActive time.Duration // the last reply, or the first batch after a pause
	timedOut   bool          // the last batch got no reply
}

// begin reports whether another batch may go to server. If so, call finish afterwards.
func (t *throttle) begin(server string, now time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	load := t.servers[server]
	if load == nil {
		if t.servers == nil {
			t.servers = make(map[string]*serverLoad)
		}
		maps.DeleteFunc(t.servers, func(_ string, l *serverLoad) bool { return l.inFlight == 0 && now-l.lastActive > forgetAfter })
		load = new(serverLoad)
		t.servers[server] = load
	}
	if load.inFlight == 0 {
		load.lastActive = now
	}
	if load.inFlight >= maxSilentBatches && (load.timedOut || now-load.lastActive > silentAfter) {
		return false
	}
	load.inFlight++
	return true
}

func (t *throttle) finish(server string, replied bool, now time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	load := t.servers[server]
	load.inFlight--
	load.timedOut = !replied
	if replied {
		load.lastActive = now
	}
}
