package fencedlock

import (
	"cmp"
	"slices"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/health"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
)

// This file converts the values of the internal packages to public ones.

var publicReasons = [...]Reason{
	lease.Expired: Expired, lease.Taken: Taken, lease.RenewFailed: RenewFailed,
	lease.HeldTooLong: HeldTooLong, lease.Forced: Forced, lease.Closed: Closed,
}

var publicSeverities = [...]Severity{
	health.Unknown: Unknown, health.Notice: Notice, health.Warning: Warning, health.Critical: Critical,
}

// publicError converts the error of a backend call, which may be nil.
func publicError(op, resource string, err error) error {
	if backend.IsTransient(err) {
		return &UnavailableError{Op: op, Resource: resource, Err: publicCause(op, resource, err)}
	}
	return publicCause(op, resource, err)
}

// publicCause is publicError for use within another error: it adds no UnavailableError.
func publicCause(op, resource string, err error) error {
	switch e := err.(type) { //nolint:errorlint // each level is converted by itself
	case *backend.TransientError:
		return publicCause(op, resource, e.Err)
	case *backend.ConfigError:
		return &ConfigError{Op: op, Resource: resource, Need: e.Need, Err: e.Err}
	case *backend.ReplyError:
		return &ReplyError{Op: op, Resource: resource, Reply: e.Reply}
	case *backend.NotReplicatedError:
		return &NotReplicatedError{Resource: resource, Want: e.Want, Got: e.Got, WantLocal: e.WantLocal, GotLocal: e.GotLocal}
	case *backend.QuorumError:
		converted := &QuorumError{Need: e.Need, Of: e.Of}
		for _, n := range e.Nodes {
			converted.Nodes = append(converted.Nodes, NodeError{Node: n.Addr, Err: publicCause(op, resource, n.Err)})
		}
		return converted
	}
	return err
}

func publicStatus(resource string, s backend.Snapshot) Status {
	status := Status{Resource: resource, Held: s.Held, FenceID: s.FenceID, Label: s.Label, Kept: s.Kept, TTL: s.TTL, Queued: s.Queued, Newest: s.Counter}
	if s.Held {
		status.Since = fencedstore.Fence{ID: s.FenceID}.Time()
	}
	for _, n := range s.Nodes {
		status.Nodes = append(status.Nodes, NodeStatus{
			Node: n.Addr, Err: publicCause("inspect", resource, n.Err), Newest: n.Reply.Counter,
			Held: n.Reply.Held, FenceID: n.Reply.FenceID, Label: n.Reply.Label, Kept: n.Reply.Kept, TTL: n.Reply.TTL,
		})
	}
	return status
}

// publicReport sorts the worst findings first.
func publicReport(r health.Report) Report {
	report := Report{Nodes: r.Nodes}
	for _, f := range r.Findings {
		report.Findings = append(report.Findings, Finding{Severity: publicSeverities[f.Severity], Name: f.Name, Node: f.Node, Text: f.Text, Advice: f.Advice})
	}
	slices.SortStableFunc(report.Findings, func(a, b Finding) int { return cmp.Compare(b.Severity, a.Severity) })
	return report
}
