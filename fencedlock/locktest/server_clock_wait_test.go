package locktest

import (
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestCommandBehindAScriptGetsTheTimeAfterItsWait(t *testing.T) {
	t.Parallel()
	s := Start(t)
	s.mini.Lock() // as a running script does
	var command sync.WaitGroup
	command.Go(s.advanceClock)
	testenv.Eventually(t, time.Minute, "the command waits", func() bool {
		idle := s.clockMu.TryLock()
		if idle {
			s.clockMu.Unlock()
		}
		return !idle
	})
	scriptEnd := time.Now()
	s.mini.Unlock()
	command.Wait()
	if s.clock.Before(scriptEnd) {
		t.Errorf("the clock is %v behind the script's end, want it caught up", scriptEnd.Sub(s.clock))
	}
}
