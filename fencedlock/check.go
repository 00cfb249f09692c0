package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/health"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
)

// Severity is how bad a [Finding] is.
type Severity int

const (
	// Unknown marks a setting that could not be read, usually for lack of an ACL permission.
	Unknown Severity = iota + 1
	// Notice marks a minor risk that is worth knowing.
	Notice
	// Warning marks a setting that loses locks in a failure, such as a restart.
	Warning
	// Critical marks a setting that loses locks in normal operation, or prevents acquiring them.
	Critical
)

// String returns the name of s.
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

// MarshalText returns the name of s, for JSON and logs.
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Finding is one thing that [Locker.Check] found.
type Finding struct {
	Severity Severity
	// Name identifies the check, and stays the same in later releases: eviction, persistence,
	// replicas, role, rights, server, version, clock, cluster, quorum, client, legacy.
	Name string
	// Node is the address of the server, or empty if the finding is about all servers.
	Node string
	// Text states the finding, Advice what to do about it.
	Text, Advice string
}

// String describes the finding in one line.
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
	// Nodes is the number of servers checked, not counting the servers of Options.Legacy.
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

// String returns a summary line, and a line for each finding.
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "findings: %d, servers: %d\n", len(r.Findings), r.Nodes)
	for i := range r.Findings {
		fmt.Fprintln(&b, r.Findings[i])
	}
	return b.String()
}

// CheckError is the [ErrConfig] that [Locker.Check] returns under [Options.Strict].
type CheckError struct {
	// Findings are those that reach Options.Strict, worst first.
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

// Check looks for settings that make Redis lose or refuse locks. Call it at start-up, and log the
// report. It finds:
//
//   - eviction, missing persistence, and replicas without min-replicas-to-write
//   - missing ACL rights; a missing right to Pub/Sub is only a Notice
//   - a server that is too old, or is a replica
//   - clocks that differ by more than a second
//   - hash slots of a Cluster that no node serves
//   - client settings that can block renewals
//   - quorum nodes that are unreachable, restarted too recently to vote, or are listed under two
//     names
//   - quorum nodes that were used with a different node list in the last hour, which is expected
//     after you replace a node
//
// To test the rights, Check takes a lock of its own on each server, and tries a channel of its own.
// In a quorum it also records the list of nodes. Otherwise it only reads.
//
// Findings are not an error unless [Options.Strict] says so. Other errors are [ErrUnavailable],
// [ErrClosed], and the end of ctx. With an error, the report has the findings so far, or none if ctx
// was canceled.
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
	if errors.Is(ctx.Err(), context.Canceled) { // canceled requests look like faults of the servers
		found.Findings = nil
	}
	r := publicReport(found)
	failed := errors.Join(unavailable, publicError("check", "", err))
	switch {
	case isCancellation(ctx, failed):
		return r, joinErrors("check", "", contextError(ctx))
	case err != nil:
		return r, failed
	case ctx.Err() != nil && errors.Is(unavailable, ErrUnavailable):
		return r, joinErrors("check", "", contextError(ctx), unavailable)
	case ctx.Err() != nil:
		return r, joinErrors("check", "", contextError(ctx))
	case unavailable != nil:
		return r, unavailable
	}
	return r, r.err(l.opts.Strict)
}

// err returns a *CheckError with the findings of at least the given severity, or nil.
func (r Report) err(strict Severity) error {
	failing := slices.DeleteFunc(slices.Clone(r.Findings), func(f Finding) bool {
		isOptionalRight := f.Name == "rights" && f.Severity == Notice
		return f.Severity < strict || isOptionalRight
	})
	if strict == 0 || len(failing) == 0 {
		return nil
	}
	return &CheckError{Findings: failing}
}

var publicSeverities = [...]Severity{
	health.Unknown: Unknown, health.Notice: Notice, health.Warning: Warning, health.Critical: Critical,
}

// publicReport converts r to a Report, with the worst findings first.
func publicReport(r health.Report) Report {
	report := Report{Nodes: r.Nodes}
	for _, f := range r.Findings {
		report.Findings = append(report.Findings, Finding{Severity: publicSeverities[f.Severity], Name: f.Name, Node: f.Node, Text: f.Text, Advice: f.Advice})
	}
	slices.SortStableFunc(report.Findings, func(a, b Finding) int { return cmp.Compare(b.Severity, a.Severity) })
	return report
}

// selfTest checks our ACL permissions by running every Redis command in the Lua scripts. It
// acquires resource once directly and once through the queue, without contacting the stores.
func (l *Locker) selfTest(ctx context.Context, resource string) error {
	holding, holderErr := l.newAcquisition(ctx, []string{resource}, nil, noWait)
	waiting, waiterErr := l.newAcquisition(ctx, []string{resource}, nil, noWait)
	if err := cmp.Or(holderErr, waiterErr); err != nil {
		return err
	}
	holder := holding.members[0]
	waiter := waiting.members[0]
	if err := holder.try(ctx); err != nil {
		return holding.abort(ctx, holder, err)
	}
	release := func() error { return errors.Join(holder.lock.Renew(ctx), holder.lock.Release(ctx)) }
	if l.opts.Unfair {
		return release()
	}
	waiter.contended = true // suppress the Contended hook
	// Updating a queue entry uses extra Redis commands, whose permissions we must test too. To
	// cause an update, queue twice: first without a wake-up channel, then with one.
	for _, waker := range []string{"", "check"} {
		waiter.enqueue(waker)
		if err := waiter.send(ctx, nil); err != nil {
			return errors.Join(waiting.abort(ctx, waiter, err), release())
		}
	}
	return errors.Join(release(), waiting.finishSelfTest(ctx))
}

// finishSelfTest tests the commands that a queued waiter needs: it acquires the lock, requests a
// higher fence, releases the lock, and removes its queue entry.
func (a *acquisition) finishSelfTest(ctx context.Context) error {
	m := a.members[0]
	b := m.locker.backend
	entry := m.req.Entry
	if err := m.try(ctx); err != nil {
		return a.abort(ctx, m, err)
	}
	// Propose a fence that is already used, so that the script has to increment the counter.
	refence := m.req
	refence.Proposal = m.lock.fence.ID
	refence.MinFence = m.lock.fence.ID + 1
	request, cancel := m.locker.requestContext(ctx)
	err := b.Acquire(request, []backend.AcquireRequest{refence})[0].Err
	cancel()
	releaseErr := m.lock.Release(ctx)
	if err == nil {
		leave := m.lock.lease.ReleaseRequest()
		leave.Entry = entry
		request, cancel = m.locker.requestContext(ctx)
		err = b.Release(request, []backend.ReleaseRequest{leave})[0].Err
		cancel()
	}
	return errors.Join(publicError("check", m.lock.fence.Resource, err), releaseErr)
}

// reportSelfTest adds a finding to r if err shows a configuration problem. It returns err if the
// test could not run, for example in an outage.
func reportSelfTest(r *health.Report, node string, err error) error {
	switch {
	case errors.Is(err, ErrConfig), errors.Is(err, ErrUnexpectedReply), isLoginRefused(err):
		r.AddRefusal(node, withoutPackage(err.Error()))
	case errors.Is(err, ErrHeld), errors.Is(err, ErrLost): // a concurrent Check uses the same test lock
	case errors.Is(err, ErrNotReplicated):
		r.Add(health.Warning, "replicas", node, withoutPackage(err.Error()), "connect the replicas that Options.Durability asks for")
	default:
		return err
	}
	return nil
}

// isLoginRefused reports whether err is an authentication failure. For a quorum, so many nodes must
// have refused the login that no majority is left.
func isLoginRefused(err error) bool {
	q, ok := errors.AsType[*QuorumError](err)
	if !ok {
		_, refused := errors.AsType[*redisnode.LoginError](err)
		return refused
	}
	refusing := 0
	for _, n := range q.Nodes {
		if isLoginRefused(n.Err) {
			refusing++
		}
	}
	return refusing > q.Of-q.Need
}
