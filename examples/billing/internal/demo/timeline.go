package demo

import (
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	lineWidth  = 80
	fenceWidth = 16 // digits of a fence ID, which is a Unix time in microseconds
)

// timeline prints what happens: elapsed time, worker, event, fence ID.
type timeline struct {
	w     io.Writer
	began time.Time
}

func newTimeline(w io.Writer) *timeline { return &timeline{w: w, began: time.Now()} }

func (t *timeline) title(cfg config, where string) {
	t.printf("Billing of %s: %d accounts, %d workers, a lease of %v.\n",
		night.Format(time.DateOnly), cfg.accounts, cfg.workers, cfg.ttl)
	for line := range strings.Lines(where) {
		t.printf("%s\n", strings.Join(wrap(line, lineWidth), "\n"))
	}
	t.printf("\n")
	t.row("time", "worker", "event", "fence")
}

func (t *timeline) line(worker int, what string, fence int64) {
	id := "-"
	if fence > 0 {
		id = fmt.Sprint(fence)
	}
	elapsed := fmt.Sprintf("%.2fs", time.Since(t.began).Seconds())
	t.row(elapsed, fmt.Sprint("worker ", worker), what, id)
}

// row prints a row of the table. A long event continues in its column on further lines.
func (t *timeline) row(elapsed, worker, what, fence string) {
	head := fmt.Sprintf("%6s  %-9s ", elapsed, worker)
	eventWidth := lineWidth - len(head) - len(" ") - fenceWidth
	lines := wrap(what, eventWidth)
	t.printf("%s%-*s %s\n", head, eventWidth, lines[0], fence)
	for _, line := range lines[1:] {
		t.printf("%s%s\n", strings.Repeat(" ", len(head)), line)
	}
}

// wrap breaks text between words into lines of at most width columns. It returns at least one line.
func wrap(text string, width int) []string {
	var lines []string
	var line string
	for word := range strings.FieldsSeq(text) {
		switch {
		case line == "":
			line = word
		case len(line+" "+word) <= width:
			line += " " + word
		default:
			lines = append(lines, line)
			line = word
		}
	}
	return append(lines, line)
}

func (t *timeline) event(e event) {
	if what := describe(e.step); what != "" {
		t.line(e.worker, what, e.Fence)
	}
}

func describe(e step) string {
	switch e.Kind {
	case waiting:
		return "wants the lock"
	case acquired:
		return "acquired the lock"
	case asked:
		return "asks whether the night is billed"
	case began:
		return "began the transaction that bills it"
	case takes:
		return "takes jobs"
	case stalled:
		return fmt.Sprintf("read account %d, and stalls before it writes", e.Account)
	case finished:
		return fmt.Sprintf("finished: billed %d accounts, nothing is left", e.Billed)
	case fileRefused:
		return fmt.Sprintf("statement %d refused by the bucket: %s", e.Account, reason(e))
	case refused:
		return fmt.Sprintf("account %d refused by the store: %s", e.Account, reason(e))
	case failed:
		return "failed: " + e.Err
	case ended:
		if e.Err != "" {
			return "ended: " + e.Err
		}
	}
	return ""
}

// reason returns a short explanation of why a write was refused. In the demo, a newer mark always
// comes from another worker's claim.
func reason(s step) string {
	if s.Newest == 0 {
		return s.Err
	}
	return fmt.Sprintf("%d was claimed", s.Newest)
}

// audit prints the final summary. Scripts may parse its last line.
func (t *timeline) audit(a audit, refused, files int) {
	t.printf("\nemails: %d delivered, %d repeats dropped by their idempotency key\n", a.Emails, a.RepeatedEmails)
	t.printf("balances: %d agree with the fees, %d do not\n", a.Accounts-a.WrongBalances, a.WrongBalances)
	if a.Statements > 0 {
		t.printf("statements: %d agree with the invoices, %d do not, %d stale ones refused\n", a.Statements-a.WrongStatements, a.WrongStatements, files)
	}
	t.printf("audit: %d accounts, %d invoices, %d duplicates, %d stale writes refused\n",
		a.Accounts, a.Invoices, a.Duplicates, refused)
}

func (t *timeline) printf(format string, args ...any) { _, _ = fmt.Fprintf(t.w, format, args...) }
