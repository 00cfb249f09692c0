package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/cmd/fenced/internal/runner"
	"github.com/fenced-go/fenced/fencedlock"
)

func newRelease(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "release NAME --fence ID", Short: "Take a lock away from a holder that hangs",
		Args: cobra.ExactArgs(1), ValidArgsFunction: s.completeName,
	}
	id, confirm := cmd.Flags().Int64("fence", 0, "the holder's fence `ID`, from fenced status"), addConfirmation(cmd)
	atOnce := cmd.Flags().Bool("now", false, "do not let fenced run end its job first")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, name := cmd.Context(), args[0]
		if *id <= 0 {
			return errors.New("--fence needs the ID that fenced status shows")
		}
		if err := s.connect(ctx); err != nil {
			return err
		}
		status, err := s.locker.Inspect(ctx, name)
		if err != nil {
			return err
		}
		if status.FenceID != *id {
			return &fencedlock.FenceMismatchError{Resource: name, Want: *id, Got: status.FenceID, Label: status.Label}
		}
		effect := "Without --postgres or --mysql, the holder can still write until its successor has claimed."
		if s.db != nil {
			effect = "The holder's transactions will be ended, and its writes refused, in " + s.db.String() + "."
		}
		if err := confirm(append(newLockView(status).details(), "This frees the lock. "+effect)...); err != nil {
			return err
		}
		if err := s.release(ctx, name, *id, !*atOnce && !status.Kept); err != nil {
			return err
		}
		return printLines("Released.")
	}
	return cmd
}

// release ends the tenure id. If that is a fenced run, askFirst keeps its job from overlapping the next.
func (s *servers) release(ctx context.Context, name string, id int64, askFirst bool) error {
	asked := askFirst && s.askToStop(ctx, name, id)
	err := s.locker.ForceRelease(ctx, name, id)
	if !asked || !errors.Is(err, fencedlock.ErrFenceMismatch) {
		return err
	}
	// The holder has released the lock itself. Only a newer claim makes the database refuse its fence.
	lock, err := s.locker.TryAcquire(ctx, name, nil)
	if errors.Is(err, fencedlock.ErrHeld) {
		return nil
	} else if err != nil {
		return err
	}
	return lock.Release(ctx)
}

// askToStop reports whether the tenure id is a fenced run. If so, it has had its time to stop.
func (s *servers) askToStop(ctx context.Context, name string, id int64) bool {
	runs := s.runs(name)
	run, _ := runs.Started(ctx) // ForceRelease works without records
	if run == nil || run.Fence != id {
		return false
	}
	if runs.RequestStop(ctx, id) != nil {
		return false
	}
	patience := time.Duration(run.KillAfterMS)*time.Millisecond + runner.StopInterval + 2*time.Second
	_ = printLines(fmt.Sprintf("Waiting up to %v for the holder to end its job; --now skips this.", patience))
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); <-time.After(100 * time.Millisecond) {
		if status, err := s.locker.Inspect(ctx, name); err == nil && status.FenceID != id {
			break
		}
	}
	return true
}
