package testenv

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"
)

// These variables tell a child its role, and its configuration as JSON.
const (
	roleEnv   = "FENCED_TEST_ROLE"
	configEnv = "FENCED_TEST_ROLE_CONFIG"
)

// childWithin bounds each wait for a child. It is long, because the machine may be busy.
const childWithin = 2 * time.Minute

// shownOutput is how many bytes of a child's output a failed test shows.
const shownOutput = 16 << 10

// Role is a function that the test binary can run as a child process. C is the type of its
// configuration, which is passed to the child as JSON. The package's TestMain must call
// [Role.RunIfChild].
type Role[C any] struct {
	Name string // unique in the test binary
	// Run is the child's main function. The child exits with an error if t fails.
	Run func(t *testing.T, config C, parent *Parent)
}

// Start starts a child in this role, and kills it when the test ends. If the test
// has failed by then, it logs the end of the child's output.
func (r Role[C]) Start(tb testing.TB, config C) *Child {
	tb.Helper()
	text, err := json.Marshal(config)
	if err != nil {
		tb.Fatalf("testenv: %s: %v", r.Name, err)
	}
	// If TestMain lacks RunIfChild, the child must not run the tests and start more children.
	cmd := selfCommand(tb, []string{roleEnv + "=" + r.Name, configEnv + "=" + string(text)}, "-test.run=^$")
	stdin, toChild := Pipe(tb)
	fromChild, stdout := Pipe(tb)
	cmd.Stdin, cmd.Stdout = stdin, stdout
	c := &Child{Process: Start(tb, cmd), role: r.Name, toChild: toChild, fromChild: fromChild, decoder: json.NewDecoder(fromChild)}
	// Only the child keeps these ends open, so its exit ends the pipes.
	_ = stdin.Close()
	_ = stdout.Close()
	tb.Cleanup(func() {
		if output := c.Output(); tb.Failed() && output != "" {
			tb.Logf("testenv: %s %d printed:\n%s", r.Name, c.Pid(), output[max(0, len(output)-shownOutput):])
		}
	})
	return c
}

// RunIfChild calls r.Run and exits if the current process is a child that [Role.Start] started for
// r. Otherwise it does nothing.
func (r Role[C]) RunIfChild() {
	if os.Getenv(roleEnv) != r.Name {
		return
	}
	messages := os.Stdout
	os.Stdout = os.Stderr // whatever else is printed must not mix with the messages
	run := func(t *testing.T) {
		t.Helper()
		var config C
		if err := json.Unmarshal([]byte(os.Getenv(configEnv)), &config); err != nil {
			t.Fatal(err)
		}
		r.Run(t, config, &Parent{t: t, decoder: json.NewDecoder(os.Stdin), encoder: json.NewEncoder(messages)})
	}
	matchAll := func(_, _ string) (bool, error) { return true, nil }
	testing.Main(matchAll, []testing.InternalTest{{Name: r.Name, F: run}}, nil, nil)
}

// selfCommand runs this test binary, with env added to the environment.
func selfCommand(tb testing.TB, env []string, args ...string) *exec.Cmd {
	tb.Helper()
	self, err := os.Executable()
	if err != nil {
		tb.Fatal(err)
	}
	cmd := exec.CommandContext(tb.Context(), self, args...)
	cmd.Env = append(os.Environ(), env...)
	return cmd
}

// Child is a test's handle on a process started by [Role.Start]. The test and the child exchange
// JSON messages. Only one goroutine may receive at a time.
type Child struct {
	*Process
	role               string
	toChild, fromChild *os.File
	decoder            *json.Decoder
}

// Send sends a message to the child, and fails the test on an error. A paused child can receive the
// message after it is resumed.
func (c *Child) Send(tb testing.TB, message any) {
	tb.Helper()
	if err := c.TrySend(message); err != nil {
		tb.Fatalf("testenv: send %+v to %s %d: %v", message, c.role, c.Pid(), err)
	}
}

// TrySend is like [Child.Send], but returns an error instead of failing the test.
func (c *Child) TrySend(message any) error {
	_ = c.toChild.SetWriteDeadline(time.Now().Add(childWithin)) // pipes have no deadlines on Windows
	return json.NewEncoder(c.toChild).Encode(message)
}

// Receive decodes the child's next message into a pointer. It fails the test if the
// child ends first, or is silent for two minutes.
func (c *Child) Receive(tb testing.TB, message any) {
	tb.Helper()
	if err := c.TryReceive(message); err != nil {
		tb.Fatalf("testenv: no message from %s %d: %v", c.role, c.Pid(), err)
	}
}

// TryReceive is like [Child.Receive], but returns an error instead of failing the test. The error
// is [io.EOF] if the child has exited and all its messages have been read.
func (c *Child) TryReceive(message any) error {
	_ = c.fromChild.SetReadDeadline(time.Now().Add(childWithin))
	err := c.decoder.Decode(message)
	if errors.Is(err, io.EOF) {
		poll(endWithin, func() bool { return !c.running() }) // so that its output is complete
	}
	return err
}

// CloseInput tells the child that no more messages follow.
func (c *Child) CloseInput() { _ = c.toChild.Close() }

// Parent is a child process's connection to the test that started it. Send is safe for concurrent
// use, but only one goroutine may receive at a time.
type Parent struct {
	t       *testing.T
	decoder *json.Decoder

	mu      sync.Mutex
	encoder *json.Encoder
}

// Send sends a message, in one write.
func (p *Parent) Send(message any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.encoder.Encode(message); err != nil {
		p.t.Errorf("testenv: send %+v to the parent: %v", message, err)
	}
}

// Receive decodes the next message into a pointer. It returns false after [Child.CloseInput].
func (p *Parent) Receive(message any) bool {
	err := p.decoder.Decode(message)
	if err != nil && !errors.Is(err, io.EOF) {
		p.t.Errorf("testenv: receive from the parent: %v", err)
	}
	return err == nil
}

// Wait blocks until the test sends a message or calls [Child.CloseInput]. It discards the message.
func (p *Parent) Wait() { p.Receive(new(any)) }
