package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/fencedlock"
)

func newStatus(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status NAME", Short: "Show who holds a lock, its mark, its last run and its periodic jobs",
		Args: oneName, ValidArgsFunction: s.completeName,
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return s.connectAndRead(cmd.Context(), func() error { return s.printStatus(cmd.Context(), args[0], *asJSON) })
	}
	return cmd
}

// printStatus prints a lock's state, its mark, its last run and its periodic jobs. If the mark cannot
// be read, it prints the rest and returns the error.
func (s *servers) printStatus(ctx context.Context, name string, asJSON bool) error {
	status, err := s.locker.Inspect(ctx, name)
	if err != nil {
		return err
	}
	views, markErr := s.withMarks(ctx, []fencedlock.Status{status})
	view := views[0]
	var runErr, jobsErr, printErr error
	if view.LastRun, runErr = s.runs(name).Last(ctx, status.FenceID); runErr != nil {
		view.Notes = append(view.Notes, "The last run cannot be read: "+describe(runErr))
	}

	// The search for jobs is slow in a large Redis, so print all else first. JSON is one object, and must wait.
	if !asJSON {
		printErr = printLines(view.details()...)
		view.Notes = nil // these notes are printed
	}
	if view.Jobs, jobsErr = s.periodicJobs(ctx, name); jobsErr != nil {
		view.Notes = append(view.Notes, "The periodic jobs cannot be read: "+describe(jobsErr))
	}
	wasClaimed := view.Mark != nil && !view.Mark.ClaimedAt.IsZero()
	wasLocked := status.Held || status.Newest != 0
	hasRun := view.LastRun != nil || len(view.Jobs) > 0
	if !wasLocked && !wasClaimed && !hasRun && errors.Join(runErr, jobsErr, markErr) == nil {
		view.Notes = append(view.Notes, "No use of this name is on record: check its spelling, --prefix and --redis.")
	}
	if asJSON {
		return errors.Join(printJSON(view), markErr)
	}
	return errors.Join(printErr, printLines(view.jobsAndNotes()...), markErr)
}

// jobView is the state of a job of Locker.Every.
type jobView struct {
	Name      string    `json:"name"`
	Succeeded time.Time `json:"succeeded,omitzero"`
	Next      time.Time `json:"next,omitzero"`
	Open      bool      `json:"open"` // a period has begun, and has no success
}

// jobSearchTimeout limits the search for periodic jobs. Only tests change it.
var jobSearchTimeout = readTimeout

func (s *servers) periodicJobs(ctx context.Context, name string) (jobs []jobView, _ error) {
	deadline := time.Now().Add(jobSearchTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	err := s.locker.InspectJobs(ctx, name, func(job string, succeeded, next time.Time) {
		jobs = append(jobs, jobView{Name: job, Succeeded: succeeded, Next: next, Open: time.Now().After(next)})
	})
	// Ask the clock, because a read from Redis can reach the deadline just before ctx reports it.
	if err != nil && !time.Now().Before(deadline) {
		return jobs, fmt.Errorf("the search for them through all keys of Redis takes longer than %v", jobSearchTimeout)
	}
	return jobs, err
}

func (j jobView) String() string {
	if j.Succeeded.IsZero() {
		return fmt.Sprintf("%q has no success on record", j.Name)
	}
	state := "next due"
	if j.Open {
		state = "due since"
	}
	return fmt.Sprintf("%q succeeded %s, %s %s", j.Name, j.Succeeded.Format(time.RFC3339), state, j.Next.Format(time.RFC3339))
}
