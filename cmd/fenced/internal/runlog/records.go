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

// Run is one run of a command. Its JSON is stored, and printed by status and runs.
type Run struct {
	// Fence is 0 for a run that failed before it had the lock.
	Fence     int64     `json:"fence,omitempty"`
	Label     string    `json:"label"`
	Once      string    `json:"once,omitempty"`
	StartedAt time.Time `json:"started_at"`
	// KillAfterMS is how long the job may take to end after a request to stop.
	KillAfterMS int64 `json:"kill_after_ms,omitempty"`
	// EndedAt and ExitCode are missing if fenced was killed or cut off.
	EndedAt  time.Time `json:"ended_at,omitzero"`
	ExitCode *int      `json:"exit_code,omitempty"`
	// Error explains an ExitCode that is not the command's.
	Error string `json:"error,omitempty"`
	// Host is missing in the records of 0.3.0, and so are the fields below.
	Host string `json:"host,omitempty"`
	// Done says that the work is done, whatever ExitCode says.
	Done bool `json:"done,omitempty"`
	// InPostgres says that Postgres knows best whether the key Once is done.
	InPostgres bool `json:"in_postgres,omitempty"`
}

// Time is the end of the run, or its start if no end is recorded.
func (r Run) Time() time.Time { return cmp.Or(r.EndedAt, r.StartedAt) }

// isRunning reports whether r has no end and still holds the lock, whose fence is running, or 0 if it is free.
func (r Run) isRunning(holderFence int64) bool {
	return holderFence != 0 && r.Fence >= holderFence && r.EndedAt.IsZero()
}

// isPending reports whether r is running and has not yet done its work.
func (r Run) isPending(holderFence int64) bool { return r.isRunning(holderFence) && !r.Done }

// withoutCommand replaces the errors that quote the command line, which may have a secret.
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

// decode reads a stored record. In a record of 0.3.0, it fills the fields that the release lacked.
func decode(kind, value string) (run Run, err error) {
	_, data, _ := strings.Cut(value, ":")
	err = json.Unmarshal([]byte(data), &run)
	if _, escaped, isOwn := strings.Cut(kind, "/"); isOwn && err == nil {
		run.Once, err = url.PathUnescape(escaped) // JSON has replaced the bytes that are not UTF-8
	}
	exitedWell := run.ExitCode != nil && *run.ExitCode == 0 && run.Error == ""
	switch {
	case run.Host != "": // a newer record, which is complete
	case strings.HasPrefix(kind, kindOnce):
		run.Done = true
		run.ExitCode = new(0)
		run.KillAfterMS = 0
	case exitedWell: // without Postgres, there is also a record of kindOnce
		run.Done = true
		run.InPostgres = run.Once != ""
	}
	return run.withoutCommand(), err
}

// compare orders runs by their fences, and the records of one run by how much they know.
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

// isAfter compares the hosts' clocks only where a run has no fence. b may be nil.
func isAfter(a Run, b *Run) bool {
	switch {
	case b == nil:
		return true
	case a.Fence == 0 || b.Fence == 0:
		return a.Time().After(b.Time())
	}
	return compare(a, *b) > 0
}

// latest returns the run after all others, or nil.
func latest(runs []Run) (last *Run) {
	for _, run := range slices.SortedFunc(slices.Values(runs), compare) {
		if isAfter(run, last) {
			last = &run
		}
	}
	return last
}

// Records are records of one name, by the last part of their keys in Redis.
type Records map[string]Run

// byOnceKey groups the runs by the key of --once. It leaves out a run that is still at work under the
// fence running, which is 0 if the lock is free.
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

// pickResult picks the run that stands for a key: its success, or else its newest attempt.
func pickResult(runs []Run) Run {
	newest := slices.MaxFunc(runs, compare)
	for _, run := range slices.Backward(slices.SortedFunc(slices.Values(runs), compare)) {
		overruled := run.InPostgres && run.Fence < newest.Fence // Postgres had lost or forgotten the key
		if !run.Done || overruled {
			continue
		}
		for _, end := range runs { // MarkDone may have come while the run was at work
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

// Job says whether the runs of a name get their work done. It is the JSON of fenced runs.
type Job struct {
	Name        string `json:"name"`
	LastSuccess *Run   `json:"last_success,omitempty"`
	// Failures has the newest attempt of each key that is neither done nor at work, oldest first.
	// Runs without a key count as one key, which any later success settles.
	Failures []Run `json:"failures"`
}

// summarize sums up all records of name. An unfinished run is still at work if its fence ID is running or
// higher.
func (rs Records) summarize(name string, holderFence int64) Job {
	maps.DeleteFunc(rs, func(kind string, run Run) bool { // JSON has damaged the key in these copies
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
			job.Failures = append(job.Failures, *latest(runs)) // perhaps a failure before the lock
		}
	}
	job.LastSuccess = latest(successes)
	if last := latest(keyless); last != nil && isAfter(*last, job.LastSuccess) {
		job.Failures = append(job.Failures, *last)
	}
	slices.SortFunc(job.Failures, func(a, b Run) int { return cmp.Or(a.Time().Compare(b.Time()), compare(a, b)) })
	return job
}
