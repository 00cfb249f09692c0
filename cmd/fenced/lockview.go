package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedlock"
)

type lockState string

const (
	stateFree lockState = "free"
	stateHeld lockState = "held"
	stateKept lockState = "kept" // the holder has released it, but KeepFor keeps it locked
)

// lockView is the state of one resource in Redis and in the store, as "fenced list" and "fenced
// status" print it.
type lockView struct {
	Name    string       `json:"name"`
	State   lockState    `json:"state"`
	Fence   int64        `json:"fence,omitempty"`
	Holder  string       `json:"holder,omitempty"` // the holder's label
	Age     milliseconds `json:"age_ms"`
	TTL     milliseconds `json:"ttl_ms"`
	Waiters int          `json:"waiters"`
	Mark    *markView    `json:"mark,omitempty"`
	LastRun *runlog.Run  `json:"last_run,omitempty"` // set only by "fenced status"
	Jobs    []jobView    `json:"jobs,omitempty"`     // set only by "fenced status"
	Notes   []string     `json:"notes,omitempty"`
}

type milliseconds int64

// String formats the duration to the nearest tenth of a second, or returns "forever" if it is
// negative.
func (ms milliseconds) String() string {
	if ms < 0 {
		return "forever"
	}
	return (time.Duration(ms) * time.Millisecond).Round(100 * time.Millisecond).String()
}

// withMarks returns a view of each lock with its mark. If the marks cannot be read, it returns the
// views without marks, and the error.
func (s *servers) withMarks(ctx context.Context, statuses []fencedlock.Status) ([]lockView, error) {
	views := make([]lockView, len(statuses))
	names := make([]string, len(statuses))
	for i, status := range statuses {
		views[i] = newLockView(status)
		names[i] = status.Resource
	}
	if s.db == nil {
		return views, nil
	}
	marks, err := s.readMarks(ctx, names...)
	for i, mark := range marks {
		v := &views[i]
		v.Mark = &mark
		if s.postgres == nil && isUnclaimed(statuses[i], mark) && len(mark.Sessions) == 0 {
			v.Notes = append(v.Notes, "The claim may be waiting for an older transaction. "+hiddenSessions)
		}
		if note := explainMismatch(statuses[i], mark); note != "" {
			v.Notes = append(v.Notes, note)
		}
		// v.Age was computed from the timestamp in the fence ID. After "fenced raise" that
		// timestamp is in the future, so use the claim's time if it is earlier.
		if mark.ID == v.Fence && !mark.ClaimedAt.IsZero() {
			v.Age = max(v.Age, age(mark.ClaimedAt))
		}
	}
	return views, err
}

func age(since time.Time) milliseconds { return milliseconds(max(time.Since(since).Milliseconds(), 0)) }

func newLockView(s fencedlock.Status) lockView {
	v := lockView{Name: s.Resource, State: stateFree, Fence: s.FenceID, Holder: s.Label, TTL: milliseconds(s.TTL.Milliseconds()), Waiters: s.Queued}
	if s.Held {
		v.State = stateHeld
		v.Age = age(s.Since)
	}
	if s.Kept {
		v.State = stateKept
	}
	if isTicket(s) {
		v.Notes = append(v.Notes, "This is a ticket that waits for its receiver. It ends when it is accepted, or with its TTL.")
	}
	for _, n := range s.Nodes {
		if n.Err != nil {
			v.Notes = append(v.Notes, fmt.Sprintf("Server %s of the quorum does not answer.", n.Node))
		} else if n.Held && n.FenceID != s.FenceID {
			v.Notes = append(v.Notes, fmt.Sprintf("Server %s has fence %d of %s, without a majority.", n.Node, n.FenceID, n.Label))
		}
	}
	return v
}

// isTicket reports whether the lock is held by a ticket: a hand-over that the receiving process has
// not accepted yet. A ticket's fence is never claimed, so the store's mark normally lags behind it.
func isTicket(s fencedlock.Status) bool { return strings.HasPrefix(s.Label, "ticket of ") }

// hasActiveHolder reports whether the lock has a holder that may write.
func hasActiveHolder(s fencedlock.Status) bool { return s.Held && !s.Kept && !isTicket(s) }

// isUnclaimed reports whether the lock has an active holder whose claim has not reached the store.
func isUnclaimed(s fencedlock.Status, m markView) bool { return hasActiveHolder(s) && m.ID < s.FenceID }

// explainMismatch returns a note on how the lock in Redis and the store's mark disagree, or "". The
// mark m was read after s, so m may already belong to a newer holder.
func explainMismatch(s fencedlock.Status, m markView) string {
	working := hasActiveHolder(s)
	switch {
	case slices.ContainsFunc(m.Sessions, func(s sessionView) bool { return s.PID == 0 }):
		return "A prepared transaction blocks every claim until COMMIT PREPARED or ROLLBACK PREPARED. Ask its coordinator which."
	case isUnclaimed(s, m) && len(m.Sessions) > 0:
		return "The holder's claim waits for an older transaction. If this lasts, grant the right to end that session, then run fenced evict." +
			" But if Postgres shows the session's wait_event as SyncRep, the claim waits for a synchronous standby: repair that standby."
	case s.Held && !isTicket(s) && m.ID < s.FenceID:
		return "The holder has not claimed here: it is just starting, or this database is not among its Stores." +
			" Run fenced raise only if the database was restored or has failed over."
	// The holding process may have reserved fence IDs up to s.Newest for its own waiting
	// goroutines. So only a mark above that range is suspicious.
	case working && m.ID > max(s.FenceID, s.Newest):
		return "The database refuses this holder: the lock has just changed hands, marks were raised, or another Redis or prefix locks this name." +
			" Or this database is not among its Stores."
	case !working && len(m.Sessions) > 0:
		return "A former holder has a transaction open. The next claim ends it, or fenced evict."
	case !s.Held && m.ID > s.Newest:
		return "Redis has no fence as high as the mark: its counter expired or was lost, or marks were raised. The next holder takes a higher one."
	}
	return ""
}

// table lays out the rows of "fenced list".
type table struct {
	nameWidth int
	width     int // the terminal's width, or 0 for no limit
}

// streamTable has fixed column widths, so that rows can be printed before all names are known.
var streamTable = table{nameWidth: 24}

// row returns the lines of one row. A cell that would cross the edge of the terminal begins a new
// line, so that the terminal does not break a fence ID.
func (t table) row(name string, cells ...any) []string {
	formats := []string{"%-5v", "%-16v", "%9v", "%7v", "%7v", "%-16v", "%8v", "%v"}
	lines := []string{fmt.Sprintf("%-*v", t.nameWidth, name)}
	for i, value := range cells {
		cell := fmt.Sprintf(formats[i], value)
		last := &lines[len(lines)-1]
		if t.width == 0 || utf8.RuneCountInString(*last+"  "+escape(cell)) <= t.width {
			*last += "  " + cell
		} else {
			lines = append(lines, "    "+cell)
		}
	}
	return lines
}

func (t table) header() []string {
	return t.row("NAME", "STATE", "FENCE", "AGE", "TTL", "WAITERS", "MARK", "SESSIONS", "HOLDER")
}

// note returns the lines of a note below a row.
func (t table) note(text string) []string {
	if t.width == 0 {
		return []string{"    " + text}
	}
	return wrapForTerminal("    ", text, t.width)
}

func (t table) rows(views []lockView) (lines []string) {
	for _, v := range views {
		mark := "-"
		sessions := "-"
		if v.Mark != nil {
			mark = fmt.Sprint(v.Mark.ID)
			sessions = fmt.Sprint(len(v.Mark.Sessions))
		}
		lines = append(lines, t.row(escape(v.Name), v.State, v.Fence, v.Age, v.TTL, v.Waiters, mark, sessions, cmp.Or(v.Holder, "-"))...)
		for _, note := range v.Notes {
			lines = append(lines, t.note(note)...)
		}
	}
	return lines
}

func field(name string, value any) string { return fmt.Sprintf("%-8s %v", name, value) }

func (v lockView) details() []string {
	lines := []string{field("name", v.Name), field("state", v.State)}
	if v.State != stateFree {
		lines = append(lines, field("holder", v.Holder), field("fence", v.Fence), field("age", v.Age), field("ttl", v.TTL))
	}
	lines = append(lines, field("waiters", v.Waiters))
	if v.Mark != nil {
		lines = append(lines, markDetails(*v.Mark)...)
	}
	if v.LastRun != nil {
		lines = append(lines, runDetails(*v.LastRun)...)
	}
	return append(lines, v.jobsAndNotes()...)
}

func (v lockView) jobsAndNotes() (lines []string) {
	for _, job := range v.Jobs {
		lines = append(lines, field("job", job))
	}
	for _, note := range v.Notes {
		lines = append(lines, field("note", note))
	}
	return lines
}

func runDetails(run runlog.Run) []string {
	who := run.Label
	if run.Fence != 0 {
		who += fmt.Sprintf(", fence %d", run.Fence)
	}
	if run.Once != "" {
		who += fmt.Sprintf(", key %q", run.Once)
	}
	lines := []string{field("last run", who), field("started", run.StartedAt.Format(time.RFC3339))}
	exitedWell := run.ExitCode != nil && *run.ExitCode == 0
	if run.Done && !exitedWell {
		lines = append(lines, field("done", "yes: the work has succeeded all the same"))
	}
	if run.ExitCode == nil {
		return append(lines, field("ended", "not recorded: fenced was killed, or cut off from Redis"))
	}
	took := milliseconds(max(run.EndedAt.Sub(run.StartedAt).Milliseconds(), 0))
	lines = append(lines, field("ended", fmt.Sprintf("%s, after %v", run.EndedAt.Format(time.RFC3339), took)), field("exit", *run.ExitCode))
	if run.Error != "" {
		lines = append(lines, field("error", run.Error))
	}
	return lines
}

func markDetails(m markView) []string {
	claimed := "no claim on record"
	if !m.ClaimedAt.IsZero() {
		claimed = "claimed " + m.ClaimedAt.UTC().Format(time.RFC3339)
	}
	lines := []string{field("mark", fmt.Sprintf("%d, %s", m.ID, claimed))}
	for _, s := range m.Sessions {
		text := fmt.Sprintf("pid %d, application %q, %s", s.PID, s.Application, cmp.Or(s.State, "state hidden"))
		if s.PID == 0 {
			text = fmt.Sprintf("prepared transaction %q", s.Prepared)
		}
		since := ", open for "
		// Only MySQL sessions have a user. For them, we know how long the session has been in
		// s.State, but not how long its transaction has been open.
		if s.User != "" {
			text = fmt.Sprintf("connection %d, user %q at %s, %s", s.PID, s.User, s.Host, s.State)
			since = " for "
		}
		if !s.Since.IsZero() {
			text += since + age(s.Since).String()
		}
		lines = append(lines, field("session", text))
	}
	return lines
}
