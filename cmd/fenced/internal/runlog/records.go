package runlog

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
)

// Run is one run of a command. Its JSON is stored in Redis, and printed by "fenced status" and
// "fenced runs".
type Run struct {
	// Fence is 0 for a run that failed before it had the lock.
	Fence     int64     `json:"fence,omitempty"`
	Label     string    `json:"label"`
	Once      string    `json:"once,omitempty"`
	StartedAt time.Time `json:"started_at"`
	// KillAfterMS is how long the job may take to end after a request to stop.
	KillAfterMS int64 `json:"kill_after_ms,omitempty"`
	// EndedAt and ExitCode are missing while the job runs, and if fenced was killed or could not
	// reach Redis.
	EndedAt  time.Time `json:"ended_at,omitzero"`
	ExitCode *int      `json:"exit_code,omitempty"`
	// Error gives the reason if ExitCode comes from fenced and not from the command.
	Error string `json:"error,omitempty"`
	// Host and the fields below are missing from records written by version 0.3.0.
	Host string `json:"host,omitempty"`
	// Done is true if the run counts as a success. ExitCode can still be nonzero: with --once, a
	// script can record its own success in Postgres, and fail afterward.
	Done bool `json:"done,omitempty"`
	// InPostgres is true if Postgres, rather than this record, decides whether --once skips later
	// runs with the same key.
	InPostgres bool `json:"in_postgres,omitempty"`
}

// Time is the end of the run, or its start if no end is recorded.
func (r Run) Time() time.Time { return cmp.Or(r.EndedAt, r.StartedAt) }

// isRunning reports whether r has not ended and still holds the lock. holderFence is the current
// holder's fence ID, or 0 if the lock is free.
func (r Run) isRunning(holderFence int64) bool {
	return holderFence != 0 && r.Fence >= holderFence && r.EndedAt.IsZero()
}

func (r Run) isPending(holderFence int64) bool { return r.isRunning(holderFence) && !r.Done }

// withoutCommand returns r with a generic Error in place of one that quotes the command line, which
// may contain a secret.
func (r Run) withoutCommand() Run {
	switch {
	case r.Error == "" || r.ExitCode == nil:
	case *r.ExitCode == exitcode.NotFound:
		r.Error = "the command was not found"
	case *r.ExitCode == exitcode.CannotRun:
		r.Error = "the command cannot be started"
	}
	return r
}

// decode parses a stored record. If release 0.3.0 wrote the record, decode infers the missing
// fields.
func decode(kind, value string) (run Run, err error) {
	_, data, _ := strings.Cut(value, ":")
	err = json.Unmarshal([]byte(data), &run)
	if _, escaped, isOwn := strings.Cut(kind, "/"); isOwn && err == nil {
		// JSON encoding corrupts run.Once if it is not valid UTF-8. Restore the exact value from
		// the record's Redis key.
		run.Once, err = url.PathUnescape(escaped)
	}
	exitedWell := run.ExitCode != nil && *run.ExitCode == 0 && run.Error == ""
	switch {
	case run.Host != "": // written after release 0.3.0, so no field is missing
	case strings.HasPrefix(kind, kindOnce):
		run.Done = true
		run.ExitCode = new(0)
		run.KillAfterMS = 0
	// Version 0.3.0 did not record whether a --once run used Postgres, so we guess that it did. A
	// wrong guess is harmless: a run without Postgres also wrote a "once/KEY" record, which takes
	// precedence.
	case exitedWell:
		run.Done = true
		run.InPostgres = run.Once != ""
	}
	return run.withoutCommand(), err
}

// compare orders records from oldest to newest, by fence ID. Records of the same run are ordered by
// progress, so its success sorts after its start.
func compare(a, b Run) int {
	return cmp.Or(cmp.Compare(a.Fence, b.Fence), falseFirst(a.Done, b.Done), a.StartedAt.Compare(b.StartedAt),
		falseFirst(b.InPostgres, a.InPostgres), a.EndedAt.Compare(b.EndedAt))
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// isAfter reports whether a is newer than b, or b is nil. It compares fence IDs, and falls back to
// the hosts' clocks if a run has no fence.
func isAfter(a Run, b *Run) bool {
	switch {
	case b == nil:
		return true
	case a.Fence == 0 || b.Fence == 0:
		return a.Time().After(b.Time())
	}
	return compare(a, *b) > 0
}

// latest returns the newest run, or nil if runs is empty.
func latest(runs []Run) (last *Run) {
	for _, run := range slices.SortedFunc(slices.Values(runs), compare) {
		if isAfter(run, last) {
			last = &run
		}
	}
	return last
}

// Records holds the records of one lock name, indexed by the end of their Redis key, such as
// "ended" or "once/KEY".
type Records map[string]Run

// byOnceKey groups the runs by their --once key. It omits the current holder's run, identified by
// holderFence, if that run has no result yet. Pass 0 to include all runs.
func (rs Records) byOnceKey(holderFence int64) map[string][]Run {
	groups := map[string][]Run{}
	for run := range maps.Values(rs) {
		if !run.isPending(holderFence) {
			run.KillAfterMS = 0
			groups[run.Once] = append(groups[run.Once], run)
		}
	}
	return groups
}

// pickResult returns the successful run among the runs of one --once key, or else the newest
// attempt.
func pickResult(runs []Run) Run {
	newest := slices.MaxFunc(runs, compare)
	for _, run := range slices.Backward(slices.SortedFunc(slices.Values(runs), compare)) {
		// Ignore a success that Postgres has since lost or deleted. A later run is proof of that,
		// because --once would have skipped the job if Postgres still had the success.
		overruled := run.InPostgres && run.Fence < newest.Fence
		if !run.Done || overruled {
			continue
		}
		// A success record lacks the exit status if MarkDone wrote it while the job was still
		// running. Copy the status from another record with the same fence ID.
		for _, end := range runs {
			if run.ExitCode == nil && end.ExitCode != nil && end.Fence == run.Fence {
				run.EndedAt = end.EndedAt
				run.ExitCode = end.ExitCode
				run.Error = end.Error
			}
		}
		return run
	}
	return newest
}

// Job summarizes the runs of one lock name. "fenced runs" prints it as JSON.
type Job struct {
	Name        string `json:"name"`
	LastSuccess *Run   `json:"last_success,omitempty"`
	// Failures lists the failed runs that still need a retry, oldest first:
	//   - For each --once key, the last attempt. A key is left out if one of its runs has succeeded
	//     or is in progress.
	//   - The last failed run without --once, unless any run has succeeded since.
	Failures []Run `json:"failures"`
}

// summarize finds the job's last success and its outstanding failures. A run without a recorded end
// counts as killed if its fence ID is below holderFence, the current holder's. Otherwise it counts
// as still running.
func (rs Records) summarize(name string, holderFence int64) Job {
	// Avoid listing a run twice if its --once key is not valid UTF-8. The run's "tried/KEY" or
	// "once/KEY" record has the exact key, but in its other records, JSON encoding has corrupted
	// the key. Drop those records.
	maps.DeleteFunc(rs, func(kind string, run Run) bool {
		return !strings.Contains(kind, "/") && strings.ContainsRune(run.Once, utf8.RuneError)
	})
	job := Job{Name: name, Failures: []Run{}}
	groups := rs.byOnceKey(0)
	keyless := rs.byOnceKey(holderFence)[""]
	delete(groups, "")
	successes := slices.DeleteFunc(slices.Clone(keyless), func(run Run) bool { return !run.Done })
	for runs := range maps.Values(groups) {
		if run := pickResult(runs); run.Done {
			successes = append(successes, run)
		} else if !run.isPending(holderFence) {
			// Do not just report pickResult's choice, which has the highest fence ID. A newer
			// attempt may have failed before it got a fence.
			job.Failures = append(job.Failures, *latest(runs))
		}
	}
	job.LastSuccess = latest(successes)
	if last := latest(keyless); last != nil && isAfter(*last, job.LastSuccess) {
		job.Failures = append(job.Failures, *last)
	}
	slices.SortFunc(job.Failures, func(a, b Run) int { return cmp.Or(a.Time().Compare(b.Time()), compare(a, b)) })
	return job
}
