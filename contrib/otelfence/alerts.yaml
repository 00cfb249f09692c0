# Prometheus rules for the metrics of otelfence. docs/runbook.md has the remedies.
#
# The rules need the label job, and a scrape at least once a minute.
#
# An alert for a single event lasts 15 minutes. Its rule has two halves. The time of the last event
# also shows what happened before a process's first scrape. increase() covers services with an older
# otelfence, which do not export that time, and those whose clock is behind.
groups:
  - name: fenced
    rules:
      - alert: FencedStaleWriteRefused
        expr: |
          sum by (job, fenced_group, fenced_reason) (increase(fenced_store_refused_writes_total{fenced_reason=~"stale|reused"}[15m])) > 0
          or
          count by (job, fenced_group, fenced_reason) (max_over_time(fenced_last_event_time_seconds{fenced_event="refused_writes", fenced_reason=~"stale|reused"}[15m]) > time() - 900)
        labels: {severity: warning}
        annotations:
          summary: A store refused a write with an outdated fence. Its job may be half done.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-fence-is-stale
      - alert: FencedClaimMissing
        expr: |
          sum by (job, fenced_group, fenced_reason) (increase(fenced_store_refused_writes_total{fenced_reason="not_claimed"}[15m])) > 0
          or
          count by (job, fenced_group, fenced_reason) (max_over_time(fenced_last_event_time_seconds{fenced_event="refused_writes", fenced_reason="not_claimed"}[15m]) > time() - 900)
        labels: {severity: critical}
        annotations:
          summary: A store lacks a holder's claim. It is not among the lock's stores, or was restored.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-fence-was-not-claimed
      - alert: FencedLockLost
        expr: |
          sum by (job, fenced_group, fenced_reason) (increase(fenced_lock_losses_total{fenced_reason!="closed"}[15m])) > 0
          or
          count by (job, fenced_group, fenced_reason) (max_over_time(fenced_last_event_time_seconds{fenced_event="losses", fenced_reason!="closed"}[15m]) > time() - 900)
        labels: {severity: warning}
        annotations:
          summary: A lock ended before its release.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-lock-is-lost
      - alert: FencedAcquireFailed
        expr: |
          sum by (job, fenced_group) (increase(fenced_lock_acquire_errors_total[15m])) > 0
          or
          count by (job, fenced_group) (max_over_time(fenced_last_event_time_seconds{fenced_event="acquire_errors"}[15m]) > time() - 900)
        labels: {severity: warning}
        annotations:
          summary: A lock could not be acquired, so a job may not have run.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-job-cannot-take-its-lock
      - alert: FencedFenceHealed
        expr: |
          sum by (job, fenced_group) (increase(fenced_lock_healed_fences_total[15m])) > 0
          or
          count by (job, fenced_group) (max_over_time(fenced_last_event_time_seconds{fenced_event="healed_fences"}[15m]) > time() - 900)
        labels: {severity: warning}
        annotations:
          summary: Redis has lost data, or a store's marks were raised.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#redis-lost-its-data
      - alert: FencedHolderEvicted
        expr: |
          sum by (job, fenced_group) (increase(fenced_store_evictions_total[15m])) > 0
          or
          count by (job, fenced_group) (max_over_time(fenced_last_event_time_seconds{fenced_event="evictions"}[15m]) > time() - 900)
        labels: {severity: warning}
        annotations:
          summary: A claim ended the transaction of an older holder.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-lock-is-lost
      - alert: FencedOutcomeUnknown
        expr: |
          sum by (job, fenced_group) (increase(fenced_unknown_outcomes_total[15m])) > 0
          or
          count by (job, fenced_group) (max_over_time(fenced_last_event_time_seconds{fenced_event="unknown_outcomes"}[15m]) > time() - 900)
        labels: {severity: warning}
        annotations:
          summary: A write or an acquire may or may not have taken effect.
          description: If a shutdown cancelled the write, see "Shutting down" in docs/locks.md.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#an-outcome-is-unknown
      - alert: FencedRenewalsFailing
        expr: sum by (job) (rate(fenced_lock_renewal_failures_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Holders keep failing to reach Redis.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-lock-is-lost
      - alert: FencedSlowAcquire
        expr: histogram_quantile(0.9, sum by (job, fenced_group, le) (rate(fenced_lock_wait_duration_seconds_bucket{fenced_election!="true"}[5m]))) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One in ten acquires waits more than 10 s. A name may be hot.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-name-is-overloaded

      # An outage is a run of failed requests without an answer between them. It is followed for each
      # job, whose runs may be short processes, and for each instance, which may be cut off alone.
      - record: fenced:redis_failure:time
        expr: |
          max by (job) (max_over_time(fenced_last_event_time_seconds{fenced_event="request_failures"}[15m]))
          or
          max by (job, instance) (fenced_last_event_time_seconds{fenced_event="request_failures"}) > time() - 300
      - record: fenced:redis_answer:time
        expr: |
          max by (job) (max_over_time(fenced_last_event_time_seconds{fenced_event="answered"}[15m]))
          or
          max by (job, instance) (fenced_last_event_time_seconds{fenced_event="answered"})
      # The first failure since the last answer. The rule keeps its own last result.
      - record: fenced:redis_outage:start_time
        expr: |
          (fenced:redis_outage:start_time and fenced:redis_failure:time unless fenced:redis_answer:time > fenced:redis_outage:start_time)
          or
          (fenced:redis_failure:time unless fenced:redis_answer:time > fenced:redis_failure:time)
      # Fires when an outage has lasted for 3 minutes, and ends with the next answer, or 15 minutes after
      # the last failure. A periodic job fires it with its second failed run at the earliest. A Redis
      # Cluster that answers for some names fires only FencedAcquireFailed or FencedWaiterStuck.
      - alert: FencedRedisUnavailable
        expr: max by (job) ((fenced:redis_failure:time > time() - 900) - fenced:redis_outage:start_time) >= 180
        labels: {severity: critical}
        annotations:
          summary: Acquires keep failing to reach Redis, so jobs do not run.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-job-cannot-take-its-lock

      # Only an age that still grows counts: a Pushgateway keeps the last one of a killed process.
      # That age stops counting after 3 minutes.
      - record: fenced:live_wait_age:seconds
        expr: |
          max by (job, fenced_group) (
            fenced_lock_wait_age_seconds{fenced_election="false"} and changes(fenced_lock_wait_age_seconds[3m]) > 0
          )
      # The threshold is the Options.LongHold of the same process.
      - record: fenced:long_hold_age:seconds
        expr: |
          max by (job, fenced_group) (
            fenced_lock_hold_age_seconds{fenced_election="false"} > ignoring (fenced_group, fenced_election) group_left fenced_lock_hold_threshold_seconds
            and changes(fenced_lock_hold_age_seconds[3m]) > 0
          )
      - alert: FencedLongHold
        expr: fenced:long_hold_age:seconds
        labels: {severity: warning}
        annotations:
          summary: A lock has been held for {{ $value | humanizeDuration }}. Its holder may hang.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-job-does-not-start
      # A long hold while others have waited for a minute or were turned away. They may be of any job,
      # and are matched by group, not by name. The alert then lasts as long as the hold.
      - alert: FencedHolderStuck
        expr: |
          fenced:long_hold_age:seconds and on (fenced_group) (
            fenced:live_wait_age:seconds > 60
            or
            max_over_time(fenced_last_event_time_seconds{fenced_event="held"}[5m]) > time() - 300
          )
          or
          fenced:long_hold_age:seconds and on (job, fenced_group) ALERTS{alertname="FencedHolderStuck"}
        labels: {severity: critical}
        annotations:
          summary: A lock has been held for {{ $value | humanizeDuration }}, and others do not get it. Its holder may hang.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-job-does-not-start
      # A wait outlasts Options.LongHold by a minute, and the service has no lock that old. The holder
      # may be another service, or export nothing.
      - alert: FencedWaiterStuck
        expr: |
          max by (job, fenced_group) (
            fenced_lock_wait_age_seconds{fenced_election="false"} > ignoring (fenced_group, fenced_election) group_left fenced_lock_hold_threshold_seconds
            and changes(fenced_lock_wait_age_seconds[3m]) > 0
          )
          unless fenced:long_hold_age:seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: An acquire has waited for {{ $value | humanizeDuration }}, so its job does not run.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-job-does-not-start
      # No replica knows of a success within a period plus Options.LongHold. A job without any known
      # success gets only LongHold. The windows bridge the restarts of replicas that the job keeps crashing.
      # Labels other than those of a replica stay, or a healthy job in another namespace or service would hide this one.
      # A replica counts as 0 until it is overdue by more than its own LongHold. Comparing within each
      # process keeps both sides matched, whichever labels "without" lists.
      - alert: FencedJobOverdue
        expr: |
          min without (instance, pod, node, pod_template_hash, controller_revision_hash, statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index) (
            last_over_time(fenced_job_overdue_seconds[5m]) * (
              last_over_time(fenced_job_overdue_seconds[5m])
              > bool ignoring (fenced_group, fenced_job) group_left last_over_time(fenced_lock_hold_threshold_seconds[5m])
            )
          ) > 0
        labels: {severity: critical}
        annotations:
          summary: The periodic job {{ $labels.fenced_job }} has stopped succeeding, and is overdue by {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-periodic-job-does-not-succeed
