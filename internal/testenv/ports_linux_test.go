package testenv_test

import (
	"errors"
	"net"
	"os/exec"
	"sync"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// startChildren keeps forking processes until the test ends. Between fork and exec, each child
// holds a copy of every open socket.
func startChildren(t *testing.T) {
	t.Helper()
	forking, done := t.Context(), make(chan struct{})
	var children sync.WaitGroup
	for range 4 {
		children.Go(func() {
			for range 2000 {
				select {
				case <-done:
					return
				default:
					_ = exec.CommandContext(forking, "true").Run()
				}
			}
		})
	}
	t.Cleanup(func() {
		close(done)
		children.Wait()
	})
}

// NewPort briefly opens a socket to test the port, and a concurrent fork can inherit that socket.
// The caller must still be able to listen on the port.
func TestAPortIsFreeForItsOwnerWhileChildrenAreStarted(t *testing.T) {
	t.Parallel()
	startChildren(t)
	for range 300 {
		port, err := testenv.NewPort()
		if err != nil {
			t.Fatal(err)
		}
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", port.Addr())
		if err != nil {
			t.Fatal(err)
		}
		_ = l.Close()
		port.Release()
	}
}

func TestProxyRefusesWhileChildrenAreStarted(t *testing.T) {
	t.Parallel()
	startChildren(t)
	p, err := testenv.NewProxy("127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = p.Close() }()
	for i := range 300 {
		p.Refuse()
		if _, err := tryDial(t, p.Addr()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("time %d: got %v, want a refusal", i, err)
		}
		p.Heal()
	}
}
