// Package demo plays the story of examples/billing: it runs workers of the service, pauses one,
// prints a timeline and audits the books. Nothing here is meant to be copied.
//
// story.go directs the workers, which are goroutines (embedded.go) or processes on real servers
// (servers.go). worker.go wraps the service's Locker and Ledger to watch and stall them.
package demo

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"
)

// Exit codes.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitWrongBooks  = 3
	exitInterrupted = 130
)

// Main runs the demo, and exits. In a child process of the demo, it runs one worker instead.
func Main() {
	redis.SetLogger(silent{})                      // go-redis also returns the errors that it logs
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the timeline replaces the service's log
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	run := runStory
	if os.Getenv(workerEnv) != "" {
		run = runWorker
	}
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

type silent struct{}

// Printf drops a log line of go-redis.
func (silent) Printf(context.Context, string, ...any) {}

// errUnusable matches the errors that the user can fix: bad flags and unusable servers.
var errUnusable = errors.New("unusable")

func runStory(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	cfg, err := parseFlags(args)
	if errors.Is(err, flag.ErrHelp) {
		_, _ = io.WriteString(stdout, help())
		return 0
	}
	var right bool
	if err == nil {
		right, err = playAndAudit(ctx, cfg, stdout)
	}
	switch {
	case err == nil && right:
		return 0
	case err == nil:
		return exitWrongBooks
	case ctx.Err() != nil:
		printError(stderr, errors.New("interrupted; locks are released"))
		return exitInterrupted
	case errors.Is(err, errUnusable):
		printError(stderr, err)
		return exitUsage
	}
	printError(stderr, err)
	return exitFailed
}

// printError prints err on one line, whatever is in it.
func printError(w io.Writer, err error) {
	_, _ = fmt.Fprintln(w, "billing:", strings.Join(strings.Fields(err.Error()), " "))
}
