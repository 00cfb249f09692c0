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
