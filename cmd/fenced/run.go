package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/cmd/fenced/internal/child"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/userinput"
)

type runner struct {
	*servers
	acquireOptions      fencedlock.AcquireOptions
	wait, killAfter     time.Duration
	noWait, noPGOptions bool
	heldCode            uint8
}

func newRun(s *servers) *cobra.Command {
	r := &runner{servers: s, killAfter: 5 * time.Second}
	cmd := &cobra.Command{
		Use:   "run NAME -- COMMAND [ARG...]",
		Short: "Run a command under a lock",
		Long: `Acquire the lock NAME, claim its fence, run the command, and release the lock.

The command gets FENCED_FENCE and FENCED_FENCE_ID. With --postgres, psql and other
libpq clients are fenced on protected tables. If the lock is lost, the command's
whole process group is ended.

Exits with the command's status, or 75 if the lock is held, 76 if it was lost,
125 on fenced's own errors, and 126 or 127 if the command cannot be started.`,
		Example: `  fenced run billing --no-wait --keep-for 1m -- psql "$FENCED_POSTGRES" -f bill.sql`,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case cmd.ArgsLenAtDash() != 1 || len(args) < 2:
				return errors.New("usage: fenced " + cmd.Use)
			case r.wait < 0 || r.killAfter < 0:
				return errors.New("--wait and --kill-after must not be negative")
			}
			r.noWait = r.noWait || cmd.Flags().Changed("wait") && r.wait == 0
			return r.run(cmd.Context(), args[0], args[1:])
		},
	}
	flags := cmd.Flags()
	flags.BoolVarP(&r.noWait, "no-wait", "n", false, "exit at once if the lock is held")
	flags.VarP((*userinput.Duration)(&r.wait), "wait", "w", "wait at most this long for the lock (default no limit)")
	flags.Var((*userinput.Duration)(&r.acquireOptions.KeepFor), "keep-for", "keep the lock at least this long, to turn away late starters with --no-wait")
	flags.Var((*userinput.Duration)(&r.killAfter), "kill-after", "time between SIGTERM and SIGKILL")
	flags.StringVar(&r.acquireOptions.Label, "label", "", "how others see this holder (default host/pid)")
	flags.Uint8VarP(&r.heldCode, "held-exit-code", "E", exitHeld, "exit `code` if the lock is held")
	flags.BoolVar(&r.noPGOptions, "no-pgoptions", false, "do not set PGOPTIONS, which poolers refuse; call fencedstore.enter instead")
	cmd.MarkFlagsMutuallyExclusive("no-wait", "wait")
	return cmd
}

func (r *runner) run(ctx context.Context, name string, argv []string) error {
	outer, err := outerFences(name)
	if err != nil {
		return err
	}
	path, err := exec.LookPath(argv[0]) // a typo must not use up --keep-for
	if err != nil {
		return cannotStart(err)
	}
	signals, err := child.Notify()
	if err != nil {
		return err
	}
	lock, err := r.acquireUntilSignal(ctx, name, signals)
	if err != nil {
		return err
	}
	env, err := childEnvironment(lock.Fence(), outer, r.store != nil && !r.noPGOptions)
	if err != nil {
		return err
	}
	if err := lock.Err(); err != nil {
		return &exitError{exitLost, err}
	}
	code, err := child.Run(child.Command{Path: path, Args: argv, Env: env, KillAfter: r.killAfter}, signals, lock.Done())
	if err != nil {
		return cannotStart(err) // closing the Locker releases the lock
	}
	if err := r.release(ctx, lock); err != nil {
		return &exitError{exitLost, err}
	}
	return &exitError{code: code}
}

func cannotStart(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return &exitError{exitNotFound, err}
	}
	return &exitError{exitCannotRun, err}
}

func (r *runner) acquireUntilSignal(ctx context.Context, name string, signals <-chan os.Signal) (lock *fencedlock.Lock, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		lock, err = r.acquire(ctx, name)
	}()
	select {
	case sig := <-signals:
		cancel()
		<-done
		return nil, &exitError{code: child.ExitCode(sig)}
	case <-done:
	}
	if held, ok := errors.AsType[*fencedlock.HeldError](err); ok {
		return nil, &exitError{int(r.heldCode), held}
	}
	return lock, err
}

func (r *runner) acquire(ctx context.Context, name string) (*fencedlock.Lock, error) {
	r.lockOptions.Logger = stderrLogger()
	if !r.noWait {
		r.lockOptions.Hooks = &fencedlock.Hooks{Contended: func(_ context.Context, held *fencedlock.HeldError) {
			warnf("waiting for %q, held by %s with fence %d", name, held.Label, held.FenceID)
		}}
	}
	if err := r.connect(ctx); err != nil {
		return nil, err
	}
	if r.noWait {
		return r.locker.TryAcquire(ctx, name, &r.acquireOptions)
	}
	if r.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, r.wait, fmt.Errorf("--wait of %v has passed", r.wait))
		defer cancel()
	}
	return r.locker.Acquire(ctx, name, &r.acquireOptions)
}

// release gives the lock back, and returns an error only if it had been lost. It asks the store
// too, because psql exits with 0 after a refused write.
func (r *runner) release(ctx context.Context, lock *fencedlock.Lock) error {
	var err error
	if r.store != nil && lock.Err() == nil {
		ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
		defer cancel()
		err = r.store.InTx(ctx, lock.Fence(), func(pgx.Tx) error { return nil })
	}
	err = errors.Join(err, lock.Release(ctx))
	for _, loss := range []error{fencedlock.ErrLost, fencedstore.ErrStale, fencedstore.ErrFenceReused, fencedstore.ErrNotClaimed} {
		if errors.Is(err, loss) {
			return err
		}
	}
	if err != nil {
		warnf("after the command had ended: %v", err)
	}
	return nil
}
