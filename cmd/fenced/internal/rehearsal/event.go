package rehearsal

import (
	"errors"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
)

// Outcome is the verdict of an [Event].
type Outcome string

// Of these outcomes, only Failed and Unknown make the rehearsal fail.
const (
	Info    Outcome = "info" // a line of the timeline, without a verdict
	Passed  Outcome = "passed"
	Skipped Outcome = "skipped"
	Warning Outcome = "warning" // a problem that does not fail the rehearsal
	Failed  Outcome = "failed"
	Unknown Outcome = "unknown" // an error prevented the verdict
)

// Event is one line of the report. Its JSON is the command's output.
type Event struct {
	Time    time.Time `json:"time"`
	Name    string    `json:"name"`
	Outcome Outcome   `json:"outcome"`
	// Subject names the affected server, or is "jobs" for the rehearsal's test jobs.
	Subject string `json:"subject,omitempty"`
	Text    string `json:"text"`
	Remedy  string `json:"remedy,omitempty"`
	// TookMS is the length of a takeover or an outage.
	TookMS int64 `json:"took_ms,omitempty"`
	// EnoughTTLMS is a TTL with which a lock would survive the longest Redis outage that [Watch]
	// saw, even if that outage began just before a renewal.
	EnoughTTLMS int64 `json:"enough_ttl_ms,omitempty"`
}

// violation is a guarantee that did not hold.
type violation struct{ text, remedy string }

func (v *violation) Error() string { return v.text }

// eventOf converts err to a line of the report. The outcome is Failed if a guarantee was violated,
// and Unknown for any other error.
func eventOf(name string, err error) Event {
	if v, ok := errors.AsType[*violation](err); ok {
		return Event{Name: name, Outcome: Failed, Text: v.text, Remedy: v.remedy}
	}
	return Event{Name: name, Outcome: Unknown, Text: explain.Text(err), Remedy: explain.Remedy(err, runCheck)}
}

// Unreachable returns the event to report when Config.OpenRedis could not reach Redis.
func Unreachable(err error) Event {
	err = explain.AsUnknownMaster(err)
	return Event{
		Time: time.Now(), Name: "setup", Outcome: Unknown, Text: err.Error(),
		Remedy: explain.Remedy(err, "check the address, and that the server runs"),
	}
}

// rounded rounds d for display.
func rounded(d time.Duration) time.Duration {
	if d < time.Second {
		return max(d.Round(time.Millisecond), time.Millisecond)
	}
	return d.Round(10 * time.Millisecond)
}

const runCheck = "run fenced check"
