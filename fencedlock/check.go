package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedlock/internal/health"
)

// Severity is how bad a [Finding] is.
type Severity int

const (
	// Unknown is what could not be found out, mostly because a right is missing.
	Unknown Severity = iota + 1
	// Notice is worth knowing.
	Notice
	// Warning is what loses locks in a failure that will happen one day.
	Warning
	// Critical is what loses locks in normal operation, or keeps them from being
	// acquired.
	Critical
)

// String names s.
func (s Severity) String() string {
	switch s {
	case Unknown:
		return "unknown"
	case Notice:
		return "notice"
	case Warning:
		return "warning"
	case Critical:
		return "critical"
	default:
		return fmt.Sprintf("Severity(%d)", int(s))
	}
}

// MarshalText makes reports readable in JSON, and so in logs.
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Finding is one thing that [Locker.Check] found.
type Finding struct {
	Severity Severity
	// Name is what was looked at, in a word or two that never change: eviction,
	// persistence, replicas, role, rights, server, version, clock, cluster, quorum, client, legacy.
	Name string
	// Node is the address of the server, empty when it is about all of them.
	Node string
	// Text states the finding, Advice what to do about it.
	Text, Advice string
}

// String is one line.
func (f Finding) String() string {
	s := f.Severity.String() + ": " + f.Name
	if f.Node != "" {
		s += " at " + f.Node
	}
	s += ": " + f.Text
	if f.Advice != "" {
		s += "; " + f.Advice
	}
	return s
}

// Report is what [Locker.Check] found, the worst first.
type Report struct {
	Findings []Finding
	// Nodes is how many servers were looked at, without those of Options.Legacy.
	Nodes int
}

// Worst is the greatest severity of a finding, 0 when there is none.
func (r Report) Worst() Severity {
	worst := Severity(0)
	for i := range r.Findings {
		worst = max(worst, r.Findings[i].Severity)
	}
	return worst
}

// String has a finding on each line.
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "findings: %d, servers: %d\n", len(r.Findings), r.Nodes)
	for i := range r.Findings {
		fmt.Fprintln(&b, r.Findings[i])
	}
	return b.String()
}

// CheckError is the [ErrConfig] that [Locker.Check] returns if findings are at
// least as severe as Options.Strict.
type CheckError struct {
	// Findings are those at least as severe as Options.Strict, the worst first.
	Findings []Finding
}

func (e *CheckError) Error() string {
	s := "fencedlock: check: " + e.Findings[0].String()
	if more := len(e.Findings) - 1; more > 0 {
		s += fmt.Sprintf("; and %d more", more)
	}
	return s
}

// Is makes errors.Is(e, ErrConfig) true.
func (e *CheckError) Is(target error) bool { return target == ErrConfig }

// Check looks for what makes Redis lose locks or refuse them: eviction, persistence that
// is off, replicas without min-replicas-to-write, missing rights, a server that is too
// old or a replica, clocks that differ by more than a second, slots of a Cluster that no
// node serves, client settings that can block renewals.
//
// On every server that has locks it takes one of its own, as a holder and as a
// waiter do, and records a quorum's nodes; otherwise it only reads. It reports as [Unknown] what it may not read. In a
// quorum it looks at each node, and reports nodes that do not answer, do not vote yet, are
// one server under two names, or have served a quorum with other nodes in the last hour. Call it when the program starts, and log the report.
//
// Findings are not an error unless Options.Strict says so; Check then returns a
// *[CheckError] along with the report. Other errors say that Redis cannot be used
// or checked now: [ErrUnavailable], [ErrClosed], or the end of ctx. The report
// then has what could be found out, which may explain the error.
func (l *Locker) Check(ctx context.Context) (Report, error) {
	if err := checkContext(ctx); err != nil {
		return Report{}, err
	}
	if l.tasks.Stopped() {
		return Report{}, ErrClosed
	}
	var found health.Report
	var unavailable error
	err := l.checker.Check(ctx, &found, func(resource, node string) {
		unavailable = cmp.Or(unavailable, reportSelfTest(&found, node, l.selfTest(ctx, resource)))
	})
	r := publicReport(found)
	switch {
	case err != nil:
		return r, errors.Join(unavailable, publicError("check", "", err))
	case ctx.Err() != nil:
		return r, joinErrors("check", "", contextError(ctx))
	case unavailable != nil:
		return r, unavailable
	}
	return r, r.err(l.opts.Strict)
}

// err returns a *CheckError with the findings of at least the given severity, or nil.
func (r Report) err(strict Severity) error {
	if strict == 0 || r.Worst() < strict {
		return nil
	}
	e := &CheckError{}
	for i := range r.Findings {
		if r.Findings[i].Severity >= strict {
			e.Findings = append(e.Findings, r.Findings[i])
		}
	}
	return e
}
