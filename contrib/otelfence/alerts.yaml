# Prometheus rules for the metrics of otelfence. docs/runbook.md has the remedies.
groups:
  - name: fenced
    rules:
      - alert: FencedStaleWriteRefused
        expr: sum by (job, fenced_group, fenced_reason) (increase(fenced_store_refused_writes_total{fenced_reason=~"stale|reused"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A holder wrote after it had lost its lock. The write was refused, and the data is safe.
      - alert: FencedClaimMissing
        expr: sum by (job, fenced_group, fenced_reason) (increase(fenced_store_refused_writes_total{fenced_reason="not_claimed"}[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: A store lacks a holder's claim. It was restored, or is not among the lock's stores.
      - alert: FencedLockLost
        expr: sum by (job, fenced_group, fenced_reason) (increase(fenced_lock_losses_total{fenced_reason!="closed"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A lock ended before its release.
      - alert: FencedAcquireFailed
        expr: sum by (job, fenced_group) (increase(fenced_lock_acquire_errors_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A lock could not be acquired, so a job may not have run.
      - alert: FencedFenceHealed
        expr: sum by (job, fenced_group) (increase(fenced_lock_healed_fences_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Redis has lost data, or a store's marks were raised.
      - alert: FencedHolderEvicted
        expr: sum by (job, fenced_group) (increase(fenced_store_evictions_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A claim ended the transaction of an older holder.
      - alert: FencedOutcomeUnknown
        expr: sum by (job, fenced_group) (increase(fenced_unknown_outcomes_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A write or an acquire may or may not have taken effect.
      - alert: FencedRenewalsFailing
        expr: sum by (job) (rate(fenced_lock_renewal_failures_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Holders keep failing to reach Redis.
      - alert: FencedSlowAcquire
        expr: histogram_quantile(0.9, sum by (job, fenced_group, le) (rate(fenced_lock_wait_duration_seconds_bucket[5m]))) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One in ten acquires waits more than 10 s. A name may be hot.
