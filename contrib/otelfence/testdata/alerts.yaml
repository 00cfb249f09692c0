rule_files: [../alerts.yaml]
tests:
  # All is well for 20 minutes. Then each alert fires, and later resolves.
  - interval: 1m
    input_series:
      - {series: 'fenced_store_refused_writes_total{fenced_reason="stale"}', values: 0x20 1x40}
      - {series: 'fenced_store_refused_writes_total{fenced_reason="not_claimed"}', values: 0x20 1x40}
      - {series: 'fenced_lock_losses_total{fenced_reason="expired"}', values: 0x20 1x40}
      - {series: 'fenced_lock_acquire_errors_total', values: 0x20 1x40}
      - {series: 'fenced_lock_healed_fences_total', values: 0x20 1x40}
      - {series: 'fenced_store_evictions_total', values: 0x20 1x40}
      - {series: 'fenced_unknown_outcomes_total', values: 0x20 1x40}
      - {series: 'fenced_lock_losses_total{fenced_reason="closed"}', values: 0+1x60}
      - {series: 'fenced_lock_renewal_failures_total', values: 0x20 1+1x15}
      - {series: 'fenced_lock_wait_duration_seconds_bucket{le="10"}', values: 0+1x20 20x15}
      - {series: 'fenced_lock_wait_duration_seconds_bucket{le="30"}', values: 0+1x36}
      - {series: 'fenced_lock_wait_duration_seconds_bucket{le="+Inf"}', values: 0+1x36}
    promql_expr_test:
      - {eval_time: 19m, expr: ALERTS, exp_samples: []}
      - {eval_time: 33m, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: [{labels: '{}', value: 9}]}
      - {eval_time: 55m, expr: ALERTS, exp_samples: []}

  # A counter that never changes alerts by the time of its event: in a pod that is scraped once,
  # and in one that restarts with the same labels and count. An old event does not.
  - interval: 1m
    input_series:
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="refused_writes",fenced_reason="stale"}', values: _x30 1790 stale}
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="refused_writes",fenced_reason="not_claimed"}', values: _x30 1790 stale}
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="losses",fenced_reason="taken"}', values: _x30 1790 stale}
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="losses",fenced_reason="closed"}', values: _x30 1790 stale}
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="acquire_errors"}', values: _x30 1790 stale}
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="healed_fences"}', values: _x30 1790 stale}
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="evictions"}', values: _x30 1790 stale}
      - {series: 'fenced_last_event_time_seconds{job="once",fenced_event="unknown_outcomes"}', values: _x30 1790 stale}
      - {series: 'fenced_store_evictions_total{job="restarted"}', values: 1x60}
      - {series: 'fenced_last_event_time_seconds{job="restarted",fenced_event="evictions"}', values: 0x29 1790x30}
      - {series: 'fenced_store_evictions_total{job="newly scraped"}', values: _x30 5x30}
      - {series: 'fenced_last_event_time_seconds{job="newly scraped",fenced_event="evictions"}', values: _x30 60x30}
    promql_expr_test:
      - {eval_time: 29m, expr: ALERTS, exp_samples: []}
      - eval_time: 40m
        expr: count by (job) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{job="once"}', value: 7}, {labels: '{job="restarted"}', value: 1}]
      - {eval_time: 46m, expr: ALERTS, exp_samples: []}

  # An outage alerts, and a failover does not.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_request_failures_total{job="outage"}', values: 0x10 60+60x10 660x10}
      - {series: 'fenced_lock_request_failures_total{job="failover"}', values: 0x10 20 40x20}
    promql_expr_test:
      - eval_time: 30m
        expr: count by (alertname, job) (count_over_time(ALERTS{alertstate="firing"}[30m]))
        exp_samples: [{labels: '{alertname="FencedRedisUnavailable",job="outage"}', value: 1}]
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}

  # Long holds and waits, with a job for each case.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_hold_threshold_seconds{job="waiters"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="turned away"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="elsewhere"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="alone"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="nightly"}', values: 7200x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="leader"}', values: 600x40}
      - {series: 'fenced_lock_hold_age_seconds{job="waiters",instance="a",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="turned away",instance="a",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="alone",instance="a",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="nightly",instance="a",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="leader",instance="a",fenced_election="true"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="waiters",instance="b",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="elsewhere",instance="b",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="nightly",instance="b",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="leader",instance="b",fenced_election="true"}', values: 0+60x20 0x20}
      - {series: 'fenced_last_event_time_seconds{job="turned away",instance="b",fenced_event="held"}', values: 0+60x40}
      - {series: 'fenced_last_event_time_seconds{job="alone",instance="b",fenced_event="held"}', values: 1x40}
    promql_expr_test:
      - {eval_time: 10m, expr: ALERTS, exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedHolderStuck",job="waiters"}', value: 1}
          - {labels: '{alertname="FencedHolderStuck",job="turned away"}', value: 1}
          - {labels: '{alertname="FencedWaiterStuck",job="elsewhere"}', value: 1}
      - {eval_time: 22m, expr: ALERTS, exp_samples: []}
