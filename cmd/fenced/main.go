// Command fenced runs a command under a fenced lock, and inspects and repairs locks and marks.
// docs/command.md is its manual.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Exit codes. Those above 1 are for run, which leaves the usual ones to its child.
const (
	exitFailure   = 1
	exitHeld      = 75
	exitLost      = 76
	exitOwnError  = 125
	exitCannotRun = 126
	exitNotFound  = 127
)

// exitError sets the exit code. Nothing is printed if err is nil.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return fmt.Sprintf("exit status %d: %v", e.code, e.err) }

func main() {
	redis.SetLogger(discardLogger{})
	var s servers
	cmd, err := newRoot(&s).ExecuteC()
	s.close()
	os.Exit(reportError(cmd, err))
}

// reportError prints the error of cmd, if any, and returns the exit code.
func reportError(cmd *cobra.Command, err error) int {
	if err == nil {
		return 0
	}
	if exit, ok := errors.AsType[*exitError](err); ok {
		if exit.err != nil {
			warnf("%v", exit.err)
		}
		return exit.code
	}
	warnf("%s", redact(err.Error()))
	if cmd.Name() == "run" {
		return exitOwnError
	}
	return exitFailure
}

func newRoot(s *servers) *cobra.Command {
	root := &cobra.Command{
		Use:   "fenced",
		Short: "Run commands under fenced locks, and inspect and repair those locks",
		Long: `Run commands under fenced locks, and inspect and repair those locks.

Each global flag can also come from the environment: --redis from FENCED_REDIS,
--redis-ca from FENCED_REDIS_CA. Prefer that for addresses with passwords.`,
		Version:       version(),
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			return setFromEnvironment(cmd.Root().PersistentFlags())
		},
	}
	s.addFlags(root.PersistentFlags())
	root.AddCommand(newRun(s), newList(s), newStatus(s), newCheck(s), newRelease(s), newEvict(s), newRaise(s), newForget(s), newMigrate(s))
	return root
}

// setFromEnvironment fills the flags that were not given. As defaults, passwords would show in --help.
func setFromEnvironment(flags *pflag.FlagSet) (err error) {
	flags.VisitAll(func(f *pflag.Flag) {
		name := "FENCED_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		if value := strings.TrimSpace(os.Getenv(name)); value != "" && !f.Changed && err == nil {
			if err = f.Value.Set(value); err != nil {
				err = fmt.Errorf("%s: %w", name, err)
			}
		}
	})
	return err
}

func version() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "(devel)"
}

// discardLogger drops go-redis's log. Its failures also come back as errors.
type discardLogger struct{}

// Printf implements go-redis's logger.
func (discardLogger) Printf(context.Context, string, ...any) {}
