package main

import (
	"context"
	"errors"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/cmd/fenced/internal/child"
	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/cmd/fenced/internal/rehearsal"
	"github.com/fenced-go/fenced/internal/userinput"
)

func newRehearse(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rehearse", Short: "Simulate failures on your servers, or watch a failover; exit with 1 if a check fails", Args: cobra.NoArgs,
		Long: rehearseHelp,
	}
	var length time.Duration
	asJSON := cmd.Flags().Bool("json", false, "print each line of the report as a JSON object")
	cmd.Flags().VarP((*userinput.Duration)(&length), "watch", "w", "watch a real failover for this long, or until Ctrl-C, and simulate no failures")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		watch := cmd.Flags().Changed("watch")
		if watch && length < time.Second {
			return errors.New("--watch must be at least 1s")
		}
		config, err := s.rehearsalConfig()
		if err != nil {
			return err
		}
		config.Report = func(e rehearsal.Event) error { return printEvent(e, *asJSON, watch) }
		err = runUntilSignal(cmd.Context(), func(ctx context.Context) error {
			if watch {
				return rehearsal.Watch(ctx, config, length)
			}
			return rehearsal.Play(ctx, config)
		})
		if errors.Is(err, explain.ErrRedisUnusable) {
			return &exitcode.Error{Code: exitcode.Failure, Err: config.Report(rehearsal.Unreachable(err))}
		}
		return err
	}
	return cmd
}

func (s *servers) rehearsalConfig() (config rehearsal.Config, err error) {
	if s.mysqlURL != "" {
		return config, errors.New("rehearse supports Postgres only, not --mysql; to rehearse Redis alone, write FENCED_MYSQL= fenced rehearse")
	}
	config.Quorum = s.redis.quorum
	config.Lock = s.lockOptions
	config.OpenRedis = func(ctx context.Context, wrap func(net.Conn) net.Conn) ([]redis.UniversalClient, error) {
		flags := s.redis
		flags.wrap = wrap
		return flags.open(ctx, "--redis")
	}
	if s.postgresURL == "" {
		s.warnOfUnreadDatabase()
		return config, nil
	}
	if config.Postgres, err = s.postgresConfig(); err != nil {
		return config, err
	}
	config.Service, err = userinput.Postgres(s.postgresURL, pgx.ParseConfig)
	return config, err
}

// duplicateSignalWindow is how long after the first signal a SIGINT is ignored. One Ctrl-C can
// arrive twice: from the terminal, and from a parent process that forwards it.
const duplicateSignalWindow = 100 * time.Millisecond

// runUntilSignal calls rehearse. At the first signal, it cancels the context and waits for the
// clean-up. The exit code then reflects the signal, unless one of the rehearsal's checks has
// failed.
func runUntilSignal(ctx context.Context, rehearse func(context.Context) error) error {
	signal.Ignore(syscall.SIGPIPE) // a closed pipe must not kill us before the clean-up
	signals := make(chan os.Signal, 1)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		if !signal.Ignored(sig) { // keep ignored signals ignored, such as SIGHUP under nohup
			signal.Notify(signals, sig)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- rehearse(ctx) }()
	var err error
	select {
	case err = <-result:
	case sig := <-signals:
		warnf("cleaning up; press Ctrl-C to skip that")
		cancel()
		if err = awaitCleanUp(result, signals); errors.Is(err, errCutShort) {
			return &exitcode.Error{Code: child.ExitCode(syscall.SIGINT), Err: err, Interrupted: true}
		}
		if !errors.Is(err, rehearsal.ErrFailed) {
			return &exitcode.Error{Code: child.ExitCode(sig), Interrupted: sig == syscall.SIGINT}
		}
	}
	if errors.Is(err, rehearsal.ErrFailed) {
		return &exitcode.Error{Code: exitcode.Failure}
	}
	return err
}

var errCutShort = errors.New("the clean-up was cut short: keys and marks that begin with rehearsal- may be left")

// awaitCleanUp waits for the rehearsal to clean up, and returns its result. It returns errCutShort
// if a new SIGINT arrives first.
func awaitCleanUp(result <-chan error, signals <-chan os.Signal) error {
	for began := time.Now(); ; {
		select {
		case err := <-result:
			return err
		case sig := <-signals:
			if sig == syscall.SIGINT && time.Since(began) > duplicateSignalWindow {
				return errCutShort
			}
		}
	}
}

func printEvent(e rehearsal.Event, asJSON, withTime bool) error {
	e.Text = rewordForCLI(e.Text)
	if asJSON {
		return printJSON(e)
	}
	var stamp string
	if withTime {
		stamp = e.Time.Format("15:04:05.000Z07:00 ")
	}
	width := terminalWidth(os.Stdout) // read for each event, because a window can be resized
	layOut := func(head, text string) []string {
		if width == 0 {
			return wrapAtSpaces(head, text, pipeWidth)
		}
		return wrapForTerminal(head, text, width)
	}
	head := stamp + field(string(e.Outcome), "")
	lines := layOut(head, e.Name+": "+e.Text)
	if e.Remedy != "" {
		lines = append(lines, layOut(strings.Repeat(" ", len(head)), "remedy: "+e.Remedy)...)
	}
	return printLines(lines...)
}
