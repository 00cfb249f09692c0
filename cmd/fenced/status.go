package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
)

func newStatus(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status NAME", Short: "Show who holds a lock, its mark, its last run and its periodic jobs",
		Args: oneName, ValidArgsFunction: s.completeName,
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return s.connectAndRead(cmd.Context(), func() error {
			status, err := s.locker.Inspect(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			view, err := s.withDetails(cmd.Context(), status)
			if *asJSON {
				return errors.Join(printJSON(view), err)
			}
			return errors.Join(printLines(view.details()...), err)
		})
	}
	return cmd
}

// jobView is the state of a job of Locker.Every.
type jobView struct {
	Name      string    `json:"name"`
	Succeeded time.Time `json:"succeeded,omitzero"`
	Next      time.Time `json:"next,omitzero"`
	Open      bool      `json:"open"` // a period has begun, and has no success
}

func (s *servers) periodicJobs(ctx context.Context, name string) (jobs []jobView, _ error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	err := s.locker.InspectJobs(ctx, name, func(job string, succeeded, next time.Time) {
		jobs = append(jobs, jobView{Name: job, Succeeded: succeeded, Next: next, Open: time.Now().After(next)})
	})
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
