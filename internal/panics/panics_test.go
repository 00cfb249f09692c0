package panics

import (
	"io"
	"log"
	"strings"
	"sync"
	"testing"
)

func firstFault()  { panic("first secret") }
func secondFault() { panic("second secret") }

// relayFaults panics in two goroutines, and returns the value that Relay.Raise then panics with.
// Log output goes to w.
func relayFaults(w io.Writer) (value any) {
	defer log.SetOutput(log.Writer())
	log.SetOutput(w)
	var relay Relay
	var wg sync.WaitGroup
	for _, fault := range []func(){firstFault, secondFault} {
		wg.Go(func() {
			defer relay.Catch()
			fault()
		})
		wg.Wait()
	}
	defer func() { value = recover() }()
	relay.Raise()
	return nil
}

func TestFirstStackIsLoggedByDefault(t *testing.T) {
	var out strings.Builder
	if got := relayFaults(&out); got != "first secret" {
		t.Errorf("got %v, want the first value", got)
	}
	got := out.String()
	if !strings.Contains(got, "firstFault") || strings.Contains(got, "secondFault") || strings.Contains(got, "secret") {
		t.Errorf("got %q, want only the first stack, and no value", got)
	}
}

type faultyWriter struct{}

func (faultyWriter) Write([]byte) (int, error) { panic("writer") }

func TestLoggerThatPanicsDoesNotEndTheProcess(t *testing.T) {
	if got := relayFaults(faultyWriter{}); got != "first secret" {
		t.Errorf("got %v, want the first value", got)
	}
}
