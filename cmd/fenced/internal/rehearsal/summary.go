package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/internal/remedy"
)

// summarize checks the servers one last time, and reports the verdicts on the jobs, the canary
// lock, the claims and the TTL.
func (w *watch) summarize(ctx context.Context) {
	// Judge the TTL first. Otherwise the time spent on the checks below would count toward an
	// ongoing outage.
	ttl := w.ttlVerdict()
	if w.Postgres != nil && w.primary.hasChanged() {
		w.store.reconnect(ctx)
	}
	lastLook := ctx
	// If Redis is still down, the rehearsal fails anyway, so do not wait long for the final checks.
	if ttl.Outcome == Unknown {
		var cancel context.CancelFunc
		lastLook, cancel = context.WithTimeout(ctx, w.silenceLimit)
		defer cancel()
	}
	jobs := w.jobsVerdict(lastLook)
	err := w.finishCanaries(lastLook)
	ttl = w.allowForLosses(ttl)
	lock := w.lockVerdict(ttl, err)
	claims := w.claimsVerdict(ctx)
	for _, e := range []Event{jobs, lock, claims, ttl} {
		w.report(e)
	}
}

func (w *watch) jobsVerdict(ctx context.Context) Event {
	if _, _, down := w.jobs.outages.totals(); down {
		ctx, cancel := context.WithTimeout(ctx, claimTimeout)
		defer cancel()
		began := time.Now()
		err := w.jobs.runOne(ctx, w.locker.Acquire)
		w.jobs.outages.observe(began, err)
		if err != nil {
			return Event{
				Name: "jobs", Outcome: Failed, Text: fmt.Sprintf("%d ran, but none does at the end: %v", w.jobs.done, err),
				Remedy: explain.Remedy(err, "if the failover was over, check that the addresses lead to the new primary; otherwise watch for longer"),
			}
		}
	}
	count, longest, _ := w.jobs.outages.totals()
	if count == 0 {
		return Event{Name: "jobs", Outcome: Passed, Text: fmt.Sprintf("%d ran, without an outage", w.jobs.done)}
	}
	return Event{
		Name: "jobs", Outcome: Passed, Text: fmt.Sprintf("%d ran; outages: %d, the longest %v", w.jobs.done, count, rounded(longest)),
		TookMS: rounded(longest).Milliseconds(),
	}
}

func (w *watch) finishCanaries(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, c := range w.canaries {
		err = cmp.Or(c.finish(ctx), err)
	}
	return err
}

func (w *watch) losses() (all, pauseLosses int) {
	for _, c := range w.canaries {
		all += c.losses
		pauseLosses += c.pauseLosses
	}
	return all, pauseLosses
}

// allowForLosses turns a passed TTL check into a warning if one of the test locks was lost anyway.
func (w *watch) allowForLosses(ttl Event) Event {
	losses, pauseLosses := w.losses()
	if losses == 0 || ttl.Outcome != Passed {
		return ttl
	}
	e := Event{Name: "ttl", Outcome: Warning, TookMS: ttl.TookMS}
	if losses == pauseLosses {
		e.Text = "the canary lock was lost while this command was paused, which says nothing about the TTL"
		e.Remedy = "watch again without a pause"
		return e
	}
	e.Text = fmt.Sprintf("the canary lock was lost although no outage came near the TTL of %v: Redis lost the lock or its renewals", w.Lock.TTL)
	e.Remedy = keepDataRemedy
	if w.Quorum {
		e.Remedy = "restart one node at a time and wait for one TTL, or let all nodes sync every write and pass --quorum-persist"
	}
	return e
}

// lockVerdict returns the verdict on the canary lock. A loss is only a warning, because it
// interrupts work but breaks no guarantee.
func (w *watch) lockVerdict(ttl Event, err error) Event {
	switch losses, _ := w.losses(); {
	case losses > 0:
		return Event{Name: "lock", Outcome: Warning, Text: fmt.Sprintf("the canary lock did not survive; losses: %d", losses), Remedy: cmp.Or(ttl.Remedy, keepDataRemedy)}
	case err != nil:
		return eventOf("lock", err)
	}
	return Event{Name: "lock", Outcome: Passed, Text: "the canary lock was never lost"}
}

const keepDataRemedy = "make Redis keep its data: add a replica, or turn appendonly on by the steps that fenced check prints"

func (w *watch) claimsVerdict(ctx context.Context) Event {
	if w.Postgres == nil {
		return Event{Name: "claims", Outcome: Skipped, Text: "no database was named"}
	}
	err := w.jobs.verifyPrevious(ctx)
	outages, _, _ := w.database.totals()
	mayHaveFailedOver := outages > 0 || w.primary.hasChanged()
	switch {
	case w.lostClaims.Load() > 0:
		return Event{
			Name: "claims", Outcome: Failed, Text: "Postgres lost confirmed claims",
			Remedy: "run fenced raise now, and after every failover before services reconnect; to prevent the loss, " + remedy.NameStandbys,
		}
	case err != nil:
		return eventOf("claims", err)
	case w.marksRaised.Load() && mayHaveFailedOver:
		return Event{
			Name: "claims", Outcome: Warning, Text: "the marks were raised, which is safe, but hides whether Postgres had lost claims",
			Remedy: "to find out, watch a failover without fenced raise on servers that no service uses",
		}
	case w.asyncReplication != nil:
		return Event{Name: "claims", Outcome: Warning, Text: "no claim was lost this time, but " + w.asyncReplication.Text, Remedy: w.asyncReplication.Advice}
	}
	return Event{Name: "claims", Outcome: Passed, Text: "no claim was lost"}
}

func (w *watch) ttlVerdict() Event {
	var count int
	var longest time.Duration
	var down bool
	remedy := "watch for longer"
	for _, m := range w.monitors {
		if m.canary != nil {
			n, gap, stillDown := m.totals()
			count += n
			longest = max(longest, gap)
			if stillDown {
				down = true
			}
			remedy = m.remedy(remedy)
		}
	}
	enough := enoughTTL(longest)
	e := Event{Name: "ttl", Outcome: Passed}
	switch {
	case w.lostData.Load():
		e.Outcome = Warning
		e.Text = "Redis lost locks, so no TTL would have been enough"
		e.Remedy = keepDataRemedy
		return e
	case down:
		e.Outcome = Unknown
		e.Text = fmt.Sprintf("the outage of Redis has not ended after %v", rounded(longest))
		e.Remedy = remedy
		return e
	case count == 0:
		e.Text = "renewals worked throughout"
		return e
	}
	e.Text = fmt.Sprintf("renewals failed for up to %v, so a TTL of %v would have been enough; it is %v", rounded(longest), enough, w.Lock.TTL)
	e.TookMS = rounded(longest).Milliseconds()
	e.EnoughTTLMS = enough.Milliseconds()
	if enough > w.Lock.TTL {
		e.Outcome = Warning
		e.Remedy = fmt.Sprintf("raise the TTL of your services to %v, or shorten the failover", enough)
	}
	if forRun := enoughTTLForRun(longest); forRun > w.Lock.TTL {
		e.Outcome = Warning
		e.Remedy = cmp.Or(e.Remedy, fmt.Sprintf("raise --ttl of fenced run to %v, or shorten the failover", forRun))
		e.Text += fmt.Sprintf("; fenced run ends its job before the lease ends, and needs %v", forRun)
	}
	return e
}
