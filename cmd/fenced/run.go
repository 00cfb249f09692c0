package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/userinput"
)

// runFlags are the flags of fenced run.
type runFlags struct {
	acquireOptions            fencedlock.AcquireOptions
	wait, killAfter           time.Duration
	maxHold, remember         time.Duration
	once, legacyKey           string
	heldCode                  uint8
	noWait, quiet             bool
	keepFailed, killLeftovers bool
	noPGOptions, pgEnv        bool
}

const runHelp = `Acquire the lock NAME, claim its fence, run the command, and release the lock when
the command and its background processes have ended.

The command gets FENCED_FENCE and FENCED_FENCE_ID. With --postgres, psql and other
libpq clients are fenced on protected tables. With --mysql, only Go programs that
use the fence are; the mysql client is not. If the lock is lost, the command and
all that it has started are ended.

Exits with the command's status, or 75 if the lock is held, 76 if it was lost, 124
after --max-hold, 125 on fenced's own errors, and 126 or 127 if the command cannot
be started.`

var errNoDashes = errors.New("put -- between the lock's name and the command: fenced run [FLAG...] NAME -- COMMAND [ARG...]")

func newRun(s *servers) *cobra.Command {
	f := &runFlags{killAfter: 5 * time.Second, remember: 40 * 24 * time.Hour}
	cmd := &cobra.Command{
		Use: "run NAME -- COMMAND [ARG...]", Short: "Run a command under a lock", Long: runHelp,
		Example: `  fenced run billing --once "$(date +%F)" --pg-env -- psql -v ON_ERROR_STOP=1 -f bill.sql`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 1 || len(args) < 2 {
				return errNoDashes
			}
			f.noWait = f.noWait || cmd.Flags().Changed("wait") && f.wait == 0
			if err := f.check(s, args[0]); err != nil {
				return err
			}
			r := &runner{servers: s, runFlags: f, name: args[0], renewed: make(chan struct{}, 1)}
			return r.run(cmd.Context(), args[1:])
		},
	}
	f.addTo(cmd.Flags())
	cmd.Flags().StringArrayVar(&s.legacyAddrs, "legacy-redis", nil, "`address` of the server of --legacy-key; repeat it for several (default --redis)")
	cmd.MarkFlagsMutuallyExclusive("no-wait", "wait")
	cmd.Flags().VarPF(&helpFlag{flags: cmd.Flags()}, "help", "h", "help for run").NoOptDefVal = "true"
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if cmd.Flags().NArg() > 1 {
			return fmt.Errorf("%w; %w", err, errNoDashes)
		}
		return err
	})
	return cmd
}

func (f *runFlags) addTo(flags *pflag.FlagSet) {
	flags.BoolVarP(&f.noWait, "no-wait", "n", false, "exit at once if the lock is held")
	flags.VarP((*userinput.Duration)(&f.wait), "wait", "w", "wait at most this long for the lock (default no limit)")
	flags.Uint8VarP(&f.heldCode, "held-exit-code", "E", exitHeld, "exit `code` if the lock is held")
	flags.StringVar(&f.once, "once", "", "exit with 0 if a run of NAME with this `key` has succeeded, on any host")
	flags.Var((*userinput.Duration)(&f.remember), "remember", "how long Redis keeps the last run, and without --postgres the key of --once")
	flags.Var((*userinput.Duration)(&f.acquireOptions.KeepFor), "keep-for", "after a success, keep the lock until it is this old, to turn away late starters with --no-wait")
	flags.BoolVar(&f.keepFailed, "keep-failed", false, "apply --keep-for after a failure too")
	flags.Var((*userinput.Duration)(&f.maxHold), "max-hold", "end the command after this long (default no limit)")
	flags.Var((*userinput.Duration)(&f.killAfter), "kill-after", "time between SIGTERM and SIGKILL")
	flags.BoolVar(&f.killLeftovers, "kill-leftovers", false, "end the command's background processes when it exits, instead of waiting; daemons stay")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "print nothing about waiting, a held lock or a skipped run")
	flags.StringVar(&f.acquireOptions.Label, "label", "", "how others see this holder (default host/pid)")
	flags.BoolVar(&f.pgEnv, "pg-env", false, "give the command the database of --postgres in PGHOST, PGPASSWORD and so on")
	flags.BoolVar(&f.noPGOptions, "no-pgoptions", false, "do not set PGOPTIONS, which poolers refuse; call fencedstore.enter instead")
	flags.StringVar(&f.legacyKey, "legacy-key", "", "also take this `key` of redsync or redislock, which must end with NAME")
}

// check refuses flags that cannot work, and passes the legacy key to s.
func (f *runFlags) check(s *servers, name string) error {
	prefix, endsWithName := strings.CutSuffix(f.legacyKey, name)
	switch {
	case min(f.wait, f.killAfter, f.maxHold) < 0:
		return errors.New("--wait, --kill-after and --max-hold must not be negative")
	case f.remember < time.Second:
		return errors.New("--remember must be at least 1s")
	case strings.HasPrefix(f.once, "-"):
		return fmt.Errorf("--once needs a key, not %s: is a shell variable unset?", f.once)
	case f.once != "" && len(runlog.OnceKey(name, f.once)) > fencedstore.MaxResource:
		return fmt.Errorf("NAME and the key of --once may have %d bytes together, when escaped as in a URL", fencedstore.MaxResource-len(runlog.OnceKey("", "")))
	case f.pgEnv && s.postgresURL == "":
		return errors.New("--pg-env needs --postgres or FENCED_POSTGRES")
	case f.legacyKey == "" && len(s.legacyAddrs) > 0:
		return errors.New("--legacy-redis needs --legacy-key")
	case f.legacyKey != "" && !endsWithName:
		return fmt.Errorf("--legacy-key must end with the lock's name %q", name)
	}
	if f.legacyKey != "" {
		s.lockOptions.Legacy = &fencedlock.Legacy{Prefix: prefix}
	}
	if f.acquireOptions.KeepFor > 0 && !f.noWait && f.once == "" {
		warnf("without --no-wait, other hosts wait for the end of --keep-for and then run the command too; see also --once")
	}
	return nil
}

// helpFlag is --help, unless it belongs to a command that lacks its --, as in pg_dump -h db.
// cobra would print the help and exit with 0.
type helpFlag struct {
	flags *pflag.FlagSet
	given bool
}

// Set implements pflag.Value.
func (h *helpFlag) Set(text string) (err error) {
	h.given, err = strconv.ParseBool(text)
	return err
}

// String implements pflag.Value. cobra reads it after all arguments were parsed.
func (h *helpFlag) String() string {
	beforeDashes := h.flags.ArgsLenAtDash()
	if beforeDashes < 0 {
		beforeDashes = h.flags.NArg()
	}
	return strconv.FormatBool(h.given && beforeDashes <= 1)
}

// Type implements pflag.Value.
func (*helpFlag) Type() string { return "bool" }

// IsBoolFlag tells pflag that the default needs no mention.
func (*helpFlag) IsBoolFlag() bool { return true }
