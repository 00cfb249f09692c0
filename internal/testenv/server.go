package testenv

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
)

// Server controls a server that a [Provider] has started. Tests use it to pause, kill and restart
// the server.
type Server interface {
	// Addr is where the server itself listens, host:port. It never changes.
	Addr() string
	// Start runs the server again after Kill, on the same address and data.
	Start() error
	// Pause stops every process of the server: connections stay, nothing answers.
	Pause() error
	// Resume ends a pause.
	Resume() error
	// Kill kills all of the server's processes with SIGKILL, even if they are paused.
	Kill() error
	// Stop ends the server for good and removes its data.
	Stop() error
	// Exited returns a channel that is closed when the server exits, or nil if the provider cannot
	// detect the exit.
	Exited() <-chan struct{}
	// Log returns the server's most recent output.
	Log() string
}

// Provider starts servers. If a provider cannot supply a server in this environment, it returns an
// error that matches [ErrUnavailable], and the next provider is tried.
type Provider interface {
	// Name returns the value of FENCED_TEST_MODE that selects this provider.
	Name() string
	// Redis starts an empty server with extra configuration arguments.
	Redis(args []string) (Server, error)
	// Postgres starts an empty server with extra arguments of the server
	// program. The user "postgres" needs no password from 127.0.0.1.
	Postgres(args []string) (Server, error)
}

// ErrUnavailable means that a [Provider] cannot supply a server in this environment, for example
// because the binary is not installed. Test for it with [errors.Is].
var ErrUnavailable = errors.New("unavailable")

// RedisArgs returns the arguments that a provider passes to redis-server: the defaults, followed by
// more, which can override them. The defaults disable persistence and allow the DEBUG command. They
// also disable protected mode, so that clients can connect from outside a container.
func RedisArgs(more []string) []string {
	return append([]string{"--save", "", "--protected-mode", "no", "--enable-debug-command", "yes"}, more...)
}

// PostgresArgs returns the arguments that a provider passes to postgres: the defaults, followed by
// more, which can override them. The defaults favor speed, and turn fsync off. Committed data still
// survives SIGKILL, because the page cache outlives the server; fsync matters only if the whole
// machine goes down.
func PostgresArgs(more []string) []string {
	var args []string
	for _, setting := range []string{
		"fsync=off", "full_page_writes=off", "synchronous_commit=on", "wal_level=logical",
		"max_connections=200", "shared_buffers=64MB", "jit=off",
		"dynamic_shared_memory_type=mmap", // in the data directory, so it goes with it
	} {
		args = append(args, "-c", setting)
	}
	return append(args, more...)
}

// errNotOurs is what a server named by address says to Pause and the like.
var errNotOurs = errors.New("the server belongs to somebody else and can only be reached")

var (
	providersMu sync.Mutex
	registered  []Provider
)

// Register adds a provider, which is tried after the built-in providers "url" and "local". Call it
// from an init function.
func Register(p Provider) {
	providersMu.Lock()
	defer providersMu.Unlock()
	registered = append(registered, p)
}

func providers() []Provider {
	providersMu.Lock()
	defer providersMu.Unlock()
	return append([]Provider{foreign{}, local{}}, registered...)
}

// startFirst asks the providers in turn, or ends the test with their reasons.
func startFirst(tb testing.TB, service string, run func(Provider) (Server, error)) Server {
	tb.Helper()
	checkMode(tb)
	s, err := first(run)
	if errors.Is(err, ErrUnavailable) {
		missingWithRemedy(tb, service, err.Error(), remedyFor(service, err))
	}
	if err != nil {
		tb.Fatalf("testenv: %s by %v", service, err)
	}
	return s
}

// startOwn is like startFirst, but for a server that the test may change as a whole. It passes over
// a server that is given by URL, because other tests share that server.
func startOwn(tb testing.TB, service string, run func(Provider) (Server, error)) Server {
	tb.Helper()
	return startFirst(tb, service, func(p Provider) (Server, error) {
		if _, isGiven := p.(foreign); isGiven {
			return nil, fmt.Errorf("%w: the test needs a server of its own", ErrUnavailable)
		}
		return run(p)
	})
}

// first asks the providers in turn. Its error matches ErrUnavailable when none
// of them can serve here, and gives their reasons.
func first(run func(Provider) (Server, error)) (Server, error) {
	var reasons []error
	for _, p := range providers() {
		if !Allowed(p.Name()) {
			continue
		}
		s, err := run(p)
		if err == nil {
			return s, nil
		}
		err = fmt.Errorf("%s: %w", p.Name(), err)
		if !errors.Is(err, ErrUnavailable) {
			return nil, err
		}
		reasons = append(reasons, err)
	}
	if len(reasons) == 0 {
		return nil, fmt.Errorf("%w: FENCED_TEST_MODE=%s has no provider in this program", ErrUnavailable, os.Getenv("FENCED_TEST_MODE"))
	}
	return nil, joined(reasons)
}

// joined are several reasons on one line.
type joined []error

func (j joined) Error() string {
	texts := make([]string, len(j))
	for i, err := range j {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

func (j joined) Unwrap() []error { return j }

// harm does something to a server, or ends the test.
func harm(tb testing.TB, service, what string, do func() error) {
	tb.Helper()
	err := do()
	if errors.Is(err, errNotOurs) {
		missingWithRemedy(tb, service, "to "+what+" it: "+err.Error(), "use a local "+service+" in place of a URL")
	}
	if errors.Is(err, errors.ErrUnsupported) {
		Missing(tb, service, "to "+what+" it: "+err.Error())
	}
	if err != nil {
		tb.Fatalf("testenv: %s %s: %v", what, service, err)
	}
}

// startFrom asks one provider, or ends the test for want of a service.
func startFrom(tb testing.TB, service string, p Provider, run func(Provider) (Server, error)) Server {
	tb.Helper()
	checkMode(tb)
	if !Allowed(p.Name()) {
		Missing(tb, service, "FENCED_TEST_MODE="+os.Getenv("FENCED_TEST_MODE")+" rules it out")
	}
	s, err := run(p)
	if errors.Is(err, ErrUnavailable) {
		Missing(tb, service, err.Error())
	}
	if err != nil {
		tb.Fatalf("testenv: %s: %v", p.Name(), err)
	}
	return s
}

func stopServer(tb testing.TB, service string, s Server) {
	tb.Helper()
	if err := s.Stop(); err != nil {
		tb.Errorf("testenv: stop %s: %v", service, err)
	}
}

func proxyFor(tb testing.TB, s Server) *Proxy {
	tb.Helper()
	p, err := NewProxy(s.Addr())
	if err != nil {
		tb.Fatalf("testenv: %v", err)
	}
	tb.Cleanup(func() { _ = p.Close() })
	return p
}
