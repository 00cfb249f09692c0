// Package health probes Redis servers for settings and states that lose or refuse locks.
package health

import "context"

// Severity has the values of the public type of the same name.
type Severity int

// The severities, from least to most severe.
const (
	Unknown Severity = iota + 1
	Notice
	Warning
	Critical
)

// Finding is one result of a check.
type Finding struct {
	Severity                 Severity
	Name, Node, Text, Advice string
}

// Report is the result of a health check. Nodes counts the primaries or quorum nodes that were
// checked.
type Report struct {
	Findings []Finding
	Nodes    int
}

// Add appends a finding. name is its category, such as "eviction", and node is the server's
// address, if any.
func (r *Report) Add(s Severity, name, node, text, advice string) {
	r.Findings = append(r.Findings, Finding{Severity: s, Name: name, Node: node, Text: text, Advice: advice})
}

// AddRefusal appends the finding for a server that permanently refuses locks.
func (r *Report) AddRefusal(node, text string) {
	r.Add(Critical, "rights", node, text, "see docs/redis.md for the rights that are needed")
}

// Checker looks for settings and states that can make a backend lose or refuse locks. Each kind of
// backend has its own implementation.
type Checker interface {
	// Check adds its findings to r. It calls selfTest for each primary, with a resource on that
	// primary, or once for a whole quorum. An error says that the servers could not be listed or
	// reached.
	Check(ctx context.Context, r *Report, selfTest func(resource, node string)) error
}

// testResource is the resource that a health check locks as a test. With several primaries, a
// suffix is added to reach each of them.
const testResource = "fencedlock.check"
