package lease

import (
	"fmt"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

func TestBatchesOfAServerThatAnswersAreNotBounded(t *testing.T) {
	t.Parallel()
	var s throttle
	for i := range maxSenders {
		if !s.begin("busy", time.Duration(i)*silentAfter/maxSenders) {
			t.Fatalf("batch %d was refused", i)
		}
	}
	if s.begin("busy", silentAfter+1) {
		t.Error("one more may go to a server that has been silent since the first")
	}
	for i := range 100 {
		now := silentAfter + time.Duration(i)*silentAfter
		s.finish("busy", true, now)
		if !s.begin("busy", now+silentAfter) {
			t.Fatalf("refused, %v after the last answer", silentAfter)
		}
	}
}

func TestBatchesOfASilentServerStayFewUntilItAnswers(t *testing.T) {
	t.Parallel()
	var s throttle
	now := time.Duration(0)
	for range maxSilentBatches {
		s.begin("silent", now)
	}
	for range 3 {
		now += backendtest.Timeouts.Command
		for range maxSilentBatches {
			s.finish("silent", false, now)
		}
		for i := range 2 * maxSilentBatches {
			if got := s.begin("silent", now); got != (i < maxSilentBatches) {
				t.Fatalf("batch %d: %v", i, got)
			}
		}
		if !s.begin("other", now) {
			t.Fatal("another server was refused")
		}
		s.finish("other", true, now)
	}
	s.finish("silent", true, now)
	for i := range 2 * maxSilentBatches {
		if !s.begin("silent", now+silentAfter) {
			t.Fatalf("batch %d was refused after an answer", i)
		}
	}
}

func TestBatchesOfServersThatAreGoneAreForgotten(t *testing.T) {
	t.Parallel()
	var s throttle
	for i := range 1000 {
		now := time.Duration(i) * forgetAfter
		s.begin(fmt.Sprint(i), now)
		s.finish(fmt.Sprint(i), i%2 == 0, now)
	}
	if len(s.servers) > 3 {
		t.Errorf("%d servers are remembered", len(s.servers))
	}
}
