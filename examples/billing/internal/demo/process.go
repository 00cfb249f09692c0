package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// workerEnv names the environment variable that makes this program run as a worker. Its value is a
// workerConfig in JSON.
const workerEnv = "FENCED_BILLING_WORKER"

// exitTimeout is how long a worker may take to end after it was interrupted.
const exitTimeout = 15 * time.Second

// killWithParent makes Linux kill the worker when this process dies, and is a no-op elsewhere.
// Otherwise a worker under SIGSTOP could be left behind forever.
var killWithParent = func(*exec.Cmd) {}

// process is a worker in a process of its own.
type process struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser
	once  sync.Once
}

// startProcess runs this program again, as a worker. The worker prints one event
// per line. A line on its standard input ends its stall, and the worker exits when
// its standard input is closed.
func startProcess(ctx context.Context, c workerConfig, emit func(event)) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	p := &process{cmd: exec.CommandContext(ctx, self)}
	p.cmd.Env = append(os.Environ(), workerEnv+"="+string(b))
	p.cmd.Cancel = p.interrupt
	p.cmd.WaitDelay = exitTimeout
	p.cmd.Stderr = os.Stderr
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	killWithParent(p.cmd)
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go p.relay(stdout, c.N, emit)
	return p, nil
}

// relay emits each step that the worker prints, and a final event when the process exits.
func (p *process) relay(stdout io.Reader, n int, emit func(event)) {
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		var s step
		if err := json.Unmarshal(lines.Bytes(), &s); err == nil {
			emit(event{n, s})
		}
	}
	last := step{Kind: ended}
	if err := p.cmd.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		last.Err = err.Error()
	}
	emit(event{n, last})
}

func (p *process) freeze() error { return stop(p.cmd.Process) }

// thaw ends the worker's stall with a line on its stdin, and resumes the stopped process.
func (p *process) thaw() (err error) {
	p.once.Do(func() { _, err = fmt.Fprintln(p.stdin) })
	if err != nil {
		return err
	}
	return resume(p.cmd.Process)
}

func (p *process) interrupt() error {
	_ = resume(p.cmd.Process)
	return p.cmd.Process.Signal(os.Interrupt)
}

// runWorker is main of a process that startProcess started.
func runWorker(ctx context.Context, _ []string, stdout, stderr io.Writer) int {
	var c workerConfig
	if err := json.Unmarshal([]byte(os.Getenv(workerEnv)), &c); err != nil {
		printError(stderr, err)
		return exitFailed
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	awake := make(chan struct{})
	go func() {
		defer cancel()
		in := bufio.NewReader(os.Stdin)
		if _, err := in.ReadString('\n'); err == nil {
			close(awake)
		}
		_, _ = io.Copy(io.Discard, in)
	}()
	lines := json.NewEncoder(stdout)
	w := &worker{workerConfig: c, emit: func(s step) { _ = lines.Encode(s) }, awake: awake, done: ctx.Done()}
	err := w.runOnServers(ctx)
	if err == nil || errors.Is(err, fencedstore.ErrStale) || ctx.Err() != nil {
		return 0
	}
	printError(stderr, fmt.Errorf("worker %d: %w", c.N, err))
	return exitFailed
}
