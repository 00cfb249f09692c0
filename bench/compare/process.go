package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"
)

// endWithin is how long a worker may take to exit after it is told to stop.
const endWithin = 30 * time.Second

type process struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Reader
	stderr bytes.Buffer
}

// start runs this executable as a worker. The worker is killed when ctx is done or this process
// dies.
func start(ctx context.Context, w world) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(w)
	if err != nil {
		return nil, err
	}
	p := &process{cmd: exec.CommandContext(ctx, self)}
	p.cmd.Env = append(os.Environ(), workerEnv+"="+string(b))
	p.cmd.Stderr = &p.stderr
	p.cmd.WaitDelay = endWithin
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.out = bufio.NewReader(out)
	return p, spawn(p.cmd)
}

// hear returns the worker's next message, or io.EOF once the worker has exited.
func (p *process) hear() (string, error) {
	text, err := p.out.ReadString('\n')
	return strings.TrimSpace(text), err
}

func (p *process) answer(text string) error {
	_, err := fmt.Fprintln(p.in, text)
	return err
}

func (p *process) wait() error {
	if err := p.cmd.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(p.stderr.String()))
	}
	return nil
}

func (p *process) pause(ctx context.Context, d time.Duration, before func() error) error {
	if err := stop(ctx, p.cmd.Process); err != nil {
		return err
	}
	err := before()
	waited := wait(ctx, d)
	return errors.Join(err, waited, resume(p.cmd.Process))
}
