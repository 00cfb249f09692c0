// Package otelfence reports locks and stores to OpenTelemetry, as metrics and spans. Call [New]
// once, and give [Telemetry.Hooks] to each Locker. alerts.yaml has Prometheus rules, and
// dashboard.json is for Grafana. [docs/operating.md] in the main module says what to do when an alert
// fires.
//
// # Metrics
//
// Resource names are not used as attributes; see [Options.Groups]. These metrics describe the
// stores:
//
//   - fenced.store.refused_writes counts refusals, by fenced.reason: stale, reused or not_claimed.
//     A stale write is one that fenced has kept out of your data.
//   - fenced.store.evictions counts the sessions of older holders that claims have ended.
//   - fenced.unknown_outcomes counts the writes and acquires whose answer was lost. A lone SELECT
//     does not count.
//
// A refusal by an API is counted in the service and in its caller, so sum by service. A holder that
// notices its loss first sends no write, and counts only as a loss. Refusals of psql and other
// clients show as SQLSTATE ZF001 in the Postgres log.
//
// These metrics describe the locks. Times are in seconds.
//
//   - fenced.lock.wait.duration is the time to acquire and claim, by fenced.outcome: acquired,
//     held, gone (for ErrTicketGone), canceled or error.
//   - fenced.lock.hold.duration is the time until the release, hand-over or loss.
//   - fenced.lock.held is the number of locks that are held now.
//   - fenced.lock.waiters is the number of locks that are being acquired now. Each name of a set
//     counts.
//   - fenced.lock.hold.age and fenced.lock.wait.age say how long the oldest hold and the oldest
//     wait have lasted, or are 0. The wait of a set counts for the name in its way.
//   - fenced.lock.hold.threshold is [Options.LongHold].
//   - fenced.lock.losses counts lost locks, by fenced.reason: expired, taken, renew_failed,
//     held_too_long, forced or closed.
//   - fenced.lock.acquire_errors counts failed acquires. It leaves out contention, tickets that are
//     gone, and callers that gave up.
//   - fenced.lock.request_failures counts the requests of acquires that found Redis unavailable.
//   - fenced.lock.renewal_failures counts failed renewals. Locks are lost if these last for a TTL.
//   - fenced.lock.healed_fences counts the fences that were replaced because a store knew a higher
//     one.
//
// fenced.last_event.time is the Unix time of the last event, by fenced.event. That attribute is the
// last word of a counter's name, such as losses; or held, for an acquire that was turned away; or
// answered, for an acquire that Redis answered.
//
// The waiters and both ages have the attribute fenced.election, which is true for Elect. The
// duration of a wait has that attribute only for Elect.
//
// A failed wait and a lost hold have the attribute error.type, on their duration and their span:
// lost, config, not_replicated, unavailable, unexpected_reply, stale, reused, timeout,
// unknown_outcome or _OTHER. Contention, cancellation and a ticket that is gone are not errors.
//
// A caller's deadline counts as an error when Redis is unavailable. It also counts once the
// requests and claims of a group that were cut off add up to 1 s without a success, or to 100 ms
// before the first success of the process. So a frozen server raises an alert even if every caller
// has a short deadline.
//
// # Spans
//
// fenced.wait, fenced.claim and fenced.hold are children of the caller's span. They have the
// resource and, once it is granted, the fence ID. An error or a panic of the function of Do, other
// than a cancellation, is the status of fenced.hold.
//
// Work under the context of Do or Lock.Context is a child of fenced.hold, with two exceptions:
//
//   - Lock.Context keeps a span that you have started since the acquire.
//   - Elect keeps the caller's span, so that a leader's whole term does not become one trace.
//
// In a set, only the first 16 names and the name whose wait failed have spans, with the attribute
// fenced.set.size. The work is a child of the first name's hold.
//
// An eviction is an event on the acquirer's span. A refused write or an unknown outcome is an event
// on the writer's span or, if that has ended with the lock, on the caller's span.
//
// Package leader uses no Locker, so it has no spans and no lock metrics. Its writes are reported.
//
// # Alerts
//
// The comments in alerts.yaml say when each rule fires. These events fire no alert:
//
//   - The long holds and waits of Elect.
//   - The age and the end of a lock with AcquireOptions.MaxHold, unless work ran under it, by Do or
//     Lock.Context.
//   - An acquire that is cancelled, or that reaches its caller's deadline while the servers answer.
//   - A ticket that is gone, or that nobody accepts. No process holds the lock of a ticket, so no
//     metric shows its age: watch the delay of the queue. Callers that wait behind a ticket can
//     still fire FencedWaiterStuck or FencedSlowAcquire.
//
// # Dashboard
//
// The dashboard shows traffic, latency, errors and saturation. Its rates spread the first sample of
// a series over 5 minutes. That sample is the first job or error of a process, or a run that has
// pushed to a Pushgateway. If Prometheus itself was down for more than 5 minutes, all series count
// as new, and the rates show a peak.
//
// # Processes that exit
//
// A service that is scraped calls [Telemetry.WaitForScrape] before it exits.
//
// A job that may end between two scrapes, such as a CronJob, must export periodically and before it
// exits. With OTLP, give each run its own service.instance.id, and shut down the MeterProvider. For
// a Pushgateway, test/telemetry/push_test.go in the repository has the recipe.
//
// A process that crashes, is killed or is no longer a target still loses its last events. Its
// successor reports an eviction, but cannot tell an expired lock from a released one.
//
// [docs/operating.md]: https://github.com/fenced-go/fenced/blob/main/docs/operating.md
package otelfence
