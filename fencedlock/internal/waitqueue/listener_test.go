package waitqueue

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
)

// Any Redis client can publish on the wake-up channel. A message may wake a waiter only if it names
// that waiter, and any fence in it must be valid.
func FuzzWakeUp(f *testing.F) {
	for _, s := range []string{
		"", " ", "h", "h ", "h 0", "h 1", "h -1", "h 1 7", "h 1 1001", "h 1 -1", "h 9223372036854775807", "other 5", "h 5 ", "h  5", "hh 5",
		":now h", ":now ", ":now hh", ":soon h", ":later h",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		w := newInbox("", "h")
		inboxes{"h": w}.deliver(text, true)
		select {
		case g := <-w.wakeUps:
			if text == backend.HintNow+"h" && g == (backend.Grant{}) {
				return
			}
			if !strings.HasPrefix(text, "h ") || g.FenceID < 1 || g.Reserved < 0 || g.Reserved > backend.MaxReserved {
				t.Fatalf("%q became %+v", text, g)
			}
		default:
		}
	})
}

func TestOneGoroutineListensThoughAWaiterComesWhenItIsAboutToEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newListener(backendtest.NewMemory(), "", clock.New(), task.NewGroup())
		ready := make(chan struct{})
		close(ready)
		e.settled, e.conns[0].running, e.lastUsed = ready, true, e.now().Mono-IdleTimeout // as after an idle minute
		if e.inUse() {
			t.Fatal("it is still needed")
		}
		e.register(t.Context(), newInbox("", "h"))
		if !e.conns[0].keepRunning() || e.settled != ready {
			t.Error("another goroutine has been started")
		}
	})
}
