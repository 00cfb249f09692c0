package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/userinput"
)

func newRuns(s *servers) *cobra.Command {
	cmd := &cobra.Command{Use: "runs [PREFIX]", Short: "Show each job's last success, and the failed runs that still need a retry", Long: runsHelp, Args: optionalPrefix}
	var maxAge time.Duration
	asJSON := cmd.Flags().Bool("json", false, "print one JSON object for each job")
	cmd.Flags().Var((*userinput.Duration)(&maxAge), "max-age", "exit with 1 if a job has not succeeded within this time; see above for the other cases")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("max-age") && maxAge <= 0 {
			return errors.New("--max-age must be positive, as in --max-age 26h")
		}
		prefix := strings.Join(args, "")
		jobs, readErr := s.jobs(cmd.Context(), prefix)
		if readErr != nil && len(jobs) == 0 {
			return readErr
		}
		var err error
		if *asJSON {
			err = printJSON(jobs...)
		} else {
			err = printLines(jobTable(jobs)...)
		}
		if err != nil {
			return err
		}
		if len(jobs) == 0 {
			warnf("no job matches %q under the --prefix %q: this command shows only the jobs of fenced run, and fenced status NAME those of Locker.Every; "+
				"otherwise check the name, --prefix and --redis; records also expire, and are gone if Redis has lost its data",
				prefix, cmp.Or(s.lockOptions.Prefix, fencedlock.DefaultPrefix))
		}
		if maxAge == 0 {
			return readErr
		}
		alerts := alertsOf(jobs, prefix, maxAge)
		for _, alert := range alerts {
			warnf("%s", alert)
		}
		if len(alerts) > 0 || len(jobs) == 0 {
			return &exitcode.Error{Code: exitcode.Failure, Err: readErr}
		}
		return readErr
	}
	return cmd
}

// jobs returns the jobs whose names begin with prefix, sorted. If the records of some jobs cannot be
// read, it returns the other jobs and an error.
func (s *servers) jobs(ctx context.Context, prefix string) (jobs []runlog.Job, _ error) {
	if err := s.connectRedis(ctx); err != nil {
		return nil, err
	}
	all, scanErr := s.runs(prefix).Scan(ctx)
	if scanErr != nil {
		scanErr = fmt.Errorf("cannot read the runs: %w", scanErr)
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if fencedstore.ValidateResource(name) != nil { // releases 0.3.0 and 0.4.0 also recorded runs with invalid names
			continue
		}
		status, err := s.locker.Inspect(ctx, name)
		if err != nil {
			return nil, err
		}
		job, err := s.runs(name).Job(ctx, all[name], status.FenceID)
		if err != nil {
			return nil, fmt.Errorf("cannot read the runs: %w", err)
		}
		jobs = append(jobs, job)
	}
	return jobs, scanErr
}

// maxClockSkew is how far in the future a success may lie. A later one would silence the alert.
const maxClockSkew = time.Minute

// wholeName matches an argument that names one job. A prefix of several ends with a separator.
var wholeName = regexp.MustCompile(`[\pL\pM\pN]$`)

// alertsOf returns the problems of the sorted jobs that begin with prefix: a missing job, a job that
// has not succeeded within maxAge, and a key that has failed in that time and still needs a retry.
func alertsOf(jobs []runlog.Job, prefix string, maxAge time.Duration) (alerts []string) {
	if wholeName.MatchString(prefix) && len(jobs) > 0 && jobs[0].Name != prefix {
		alerts = append(alerts, fmt.Sprintf("no job is named %q: it has never run, or its records are gone; "+
			"to check several jobs, end the argument with a separator such as /", prefix))
	}
	for _, job := range jobs {
		switch last := job.LastSuccess; {
		case last == nil || time.Since(last.Time()) > maxAge:
			alerts = append(alerts, fmt.Sprintf("%q has not succeeded within %v", job.Name, maxAge))
		case time.Until(last.Time()) > maxClockSkew:
			alerts = append(alerts, fmt.Sprintf("the last success of %q is in the future: check the clocks of this host and of %q", job.Name, cmp.Or(last.Host, last.Label)))
		}
		for _, run := range job.Failures {
			if run.Once != "" && time.Since(run.Time()) <= maxAge {
				alerts = append(alerts, fmt.Sprintf("%q has failed with the key %q: run it again", job.Name, run.Once))
			}
		}
	}
	return alerts
}

func jobTable(jobs []runlog.Job) []string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	row := func(cells ...string) { _, _ = fmt.Fprintln(w, strings.Join(mapSlice(cells, escape), "\t")) }
	runRow := func(name, result string, run runlog.Run) {
		exit := "unknown"
		if run.ExitCode != nil {
			exit = fmt.Sprint(*run.ExitCode)
		}
		row(name, result, cmp.Or(run.Once, "-"), cmp.Or(run.Host, run.Label), run.Time().Format(time.RFC3339), exit)
	}
	row("NAME", "RESULT", "KEY", "HOST", "TIME", "EXIT")
	for _, job := range jobs {
		if job.LastSuccess == nil {
			row(job.Name, "no success", "-", "-", "-", "-")
		} else {
			runRow(job.Name, "succeeded", *job.LastSuccess)
		}
		for _, run := range job.Failures {
			runRow(job.Name, "failed", run)
		}
	}
	_ = w.Flush()
	return strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
}
