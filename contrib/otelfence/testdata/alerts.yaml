# Each process exports its own threshold, with the labels of its other series but for those named fenced_*.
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

  # Redis is down from minute 10 to 22. Short failures with answers between them do not alert.
  - interval: 1m
    input_series:
      - {series: 'fenced_last_event_time_seconds{job="waiting",instance="a",fenced_event="request_failures"}', values: _x10 600+60x12 1320x17}
      - {series: 'fenced_last_event_time_seconds{job="waiting",instance="a",fenced_event="answered"}', values: 0+60x9 540x12 1380+60x17}
      - {series: 'fenced_last_event_time_seconds{job="every 4 min",instance="a",fenced_event="request_failures"}', values: _x10 600x3 840x3 1080x3 1320x18}
      - {series: 'fenced_last_event_time_seconds{job="every 4 min",instance="a",fenced_event="answered"}', values: 0x25 1560x14}
      - {series: 'fenced_last_event_time_seconds{job="pushed",fenced_event="request_failures"}', values: _x10 600+60x12 stale}
      - {series: 'fenced_last_event_time_seconds{job="pushed",fenced_event="answered"}', values: 0+60x9 stale _x12 1380+60x17}
      - {series: 'fenced_last_event_time_seconds{job="per run",instance="1",fenced_event="request_failures"}', values: _x10 600x30}
      - {series: 'fenced_last_event_time_seconds{job="per run",instance="2",fenced_event="request_failures"}', values: _x14 840x26}
      - {series: 'fenced_last_event_time_seconds{job="per run",instance="3",fenced_event="answered"}', values: _x23 1380x17}
      - {series: 'fenced_last_event_time_seconds{job="one replica",instance="a",fenced_event="request_failures"}', values: _x10 600+60x12 1320x17}
      - {series: 'fenced_last_event_time_seconds{job="one replica",instance="a",fenced_event="answered"}', values: 0x22 1380+60x17}
      - {series: 'fenced_last_event_time_seconds{job="one replica",instance="b",fenced_event="answered"}', values: 1+60x40}
      - {series: 'fenced_last_event_time_seconds{job="restarts",instance="a",fenced_event="request_failures"}', values: _x10 590 590 680 770 770 860 950x24}
      - {series: 'fenced_last_event_time_seconds{job="restarts",instance="a",fenced_event="answered"}', values: 0+60x40}
      - {series: 'fenced_lock_request_failures_total{job="restarts",instance="a"}', values: 0x9 4 4 8 12 12 16 20x24}
      - {series: 'fenced_last_event_time_seconds{job="failover",instance="a",fenced_event="request_failures"}', values: _x10 600 650x29}
      - {series: 'fenced_last_event_time_seconds{job="failover",instance="a",fenced_event="answered"}', values: 0x40}
    promql_expr_test:
      - {eval_time: 12m, expr: ALERTS, exp_samples: []}
      - eval_time: 15m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedRedisUnavailable",job="waiting"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="every 4 min"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="pushed"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="per run"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="one replica"}', value: 1}
      - eval_time: 22m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedRedisUnavailable",job="waiting"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="every 4 min"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="pushed"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="per run"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="one replica"}', value: 1}
      - {eval_time: 27m, expr: ALERTS, exp_samples: []}
      - eval_time: 40m
        expr: count by (alertname, job) (count_over_time(ALERTS{alertstate="firing"}[40m]))
        exp_samples:
          - {labels: '{alertname="FencedRedisUnavailable",job="waiting"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="every 4 min"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="pushed"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="per run"}', value: 1}
          - {labels: '{alertname="FencedRedisUnavailable",job="one replica"}', value: 1}

  # Long holds and waits, with a job and a group for each case.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_hold_threshold_seconds{job="waiters",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="waiters",instance="b"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="turned away",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="elsewhere",instance="b"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="alone",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="leader",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="leader",instance="b"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="blocks others",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="seldom asked",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="nightly",instance="a"}', values: 7200x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="nightly",instance="b"}', values: 7200x40}
      - {series: 'fenced_lock_hold_age_seconds{job="waiters",instance="a",fenced_group="waiters",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="turned away",instance="a",fenced_group="turned away",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="alone",instance="a",fenced_group="alone",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="nightly",instance="a",fenced_group="nightly",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="blocks others",instance="a",fenced_group="blocks others",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="seldom asked",instance="a",fenced_group="seldom asked",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_hold_age_seconds{job="leader",instance="a",fenced_group="leader",fenced_election="true"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="waiters",instance="b",fenced_group="waiters",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="elsewhere",instance="b",fenced_group="elsewhere",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="nightly",instance="b",fenced_group="nightly",fenced_election="false"}', values: 0+60x20 0x20}
      - {series: 'fenced_lock_wait_age_seconds{job="leader",instance="b",fenced_group="leader",fenced_election="true"}', values: 0+60x20 0x20}
      - {series: 'fenced_last_event_time_seconds{job="turned away",fenced_group="turned away",fenced_event="held"}', values: 0+60x40}
      - {series: 'fenced_last_event_time_seconds{job="alone",fenced_group="alone",fenced_event="held"}', values: 1x40}
      - {series: 'fenced_last_event_time_seconds{job="another service",fenced_group="blocks others",fenced_event="held"}', values: 0+60x40}
      - {series: 'fenced_last_event_time_seconds{job="seldom asked",fenced_group="seldom asked",fenced_event="held"}', values: _x12 720x28}
    promql_expr_test:
      - {eval_time: 10m, expr: ALERTS, exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedHolderStuck",job="waiters"}', value: 1}
          - {labels: '{alertname="FencedHolderStuck",job="turned away"}', value: 1}
          - {labels: '{alertname="FencedHolderStuck",job="blocks others"}', value: 1}
          - {labels: '{alertname="FencedHolderStuck",job="seldom asked"}', value: 1}
          - {labels: '{alertname="FencedLongHold",job="waiters"}', value: 1}
          - {labels: '{alertname="FencedLongHold",job="turned away"}', value: 1}
          - {labels: '{alertname="FencedLongHold",job="blocks others"}', value: 1}
          - {labels: '{alertname="FencedLongHold",job="seldom asked"}', value: 1}
          - {labels: '{alertname="FencedLongHold",job="alone"}', value: 1}
          - {labels: '{alertname="FencedWaiterStuck",job="elsewhere"}', value: 1}
      - {eval_time: 22m, expr: ALERTS, exp_samples: []}

  # A holder and a waiter are killed in minute 15, and a Pushgateway keeps their last ages.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_hold_threshold_seconds{job="holder",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="waiter",instance="a"}', values: 600x40}
      - {series: 'fenced_lock_hold_age_seconds{job="holder",instance="a",fenced_group="a",fenced_election="false"}', values: 0+60x15 900x25}
      - {series: 'fenced_lock_wait_age_seconds{job="waiter",instance="a",fenced_group="b",fenced_election="false"}', values: 0+60x15 900x25}
      - {series: 'fenced_last_event_time_seconds{job="holder",fenced_group="a",fenced_event="held"}', values: 0+60x40}
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedHolderStuck",job="holder"}', value: 1}
          - {labels: '{alertname="FencedLongHold",job="holder"}', value: 1}
          - {labels: '{alertname="FencedWaiterStuck",job="waiter"}', value: 1}
      - {eval_time: 20m, expr: ALERTS, exp_samples: []}
      - {eval_time: 40m, expr: ALERTS, exp_samples: []}

  # The wait of a standby is no slow acquire.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_wait_duration_seconds_bucket{fenced_election="true",le="10"}', values: 0x20}
      - {series: 'fenced_lock_wait_duration_seconds_bucket{fenced_election="true",le="30"}', values: 0+1x20}
      - {series: 'fenced_lock_wait_duration_seconds_bucket{fenced_election="true",le="+Inf"}', values: 0+1x20}
    promql_expr_test:
      - {eval_time: 20m, expr: ALERTS, exp_samples: []}

  # Two jobs are overdue from minute 5 to 25, one of them in a replica that keeps crashing. A replica
  # that hangs while another succeeds fires nothing.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_hold_threshold_seconds{job="a",instance="1"}', values: 600x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="a",instance="2"}', values: 600x40}
      - {series: 'fenced_job_overdue_seconds{job="a",instance="1",fenced_job="failing"}', values: 0x5 60+60x19 0x15}
      - {series: 'fenced_job_overdue_seconds{job="a",instance="2",fenced_job="failing"}', values: 0x5 60+60x30}
      - {series: 'fenced_job_overdue_seconds{job="a",instance="1",fenced_job="healthy"}', values: 0x40}
      - {series: 'fenced_job_overdue_seconds{job="a",instance="2",fenced_job="healthy"}', values: 0+60x40}
      - {series: 'fenced_lock_hold_threshold_seconds{job="b"}', values: _x17 600 stale _x7 600x14}
      - {series: 'fenced_job_overdue_seconds{job="b",fenced_job="crashing"}', values: _x17 720 stale _x7 0x14}
    promql_expr_test:
      - {eval_time: 15m, expr: ALERTS, exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname, fenced_job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedJobOverdue",fenced_job="failing"}', value: 1}
          - {labels: '{alertname="FencedJobOverdue",fenced_job="crashing"}', value: 1}
      - {eval_time: 27m, expr: ALERTS, exp_samples: []}

  # A healthy job in staging does not hide the same job in production. The replicas of one environment
  # still count together, also if each has a label for its pod.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_hold_threshold_seconds{job="a",namespace="production",instance="1",pod="p1"}', values: 600x20}
      - {series: 'fenced_lock_hold_threshold_seconds{job="a",namespace="staging",instance="2",pod="s1"}', values: 600x20}
      - {series: 'fenced_lock_hold_threshold_seconds{job="a",namespace="staging",instance="3",pod="s2"}', values: 600x20}
      - {series: 'fenced_job_overdue_seconds{job="a",namespace="production",instance="1",pod="p1",fenced_job="billing"}', values: 0+60x20}
      - {series: 'fenced_job_overdue_seconds{job="a",namespace="staging",instance="2",pod="s1",fenced_job="billing"}', values: 0x20}
      - {series: 'fenced_job_overdue_seconds{job="a",namespace="staging",instance="3",pod="s2",fenced_job="billing"}', values: 0+60x20}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedJobOverdue",namespace="production"}', value: 1}

  # With Prometheus' Helm chart, all services share the label job, and a series has the labels of its pod.
  # The LongHold of "reports" delays no alert of another service, and the others' LongHold fires none of "reports".
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_hold_threshold_seconds{job="pods",app="billing",instance="1"}', values: 600x20}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="billing",instance="1",fenced_group="g",fenced_job="billing"}', values: 0+60x20}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="billing",instance="1",fenced_job="billing"}', values: 0+60x20}
      - {series: 'fenced_lock_hold_age_seconds{job="pods",app="billing",instance="1",fenced_group="billing holds",fenced_election="false"}', values: 0+60x20}
      - {series: 'fenced_lock_wait_age_seconds{job="pods",app="billing",instance="1",fenced_group="billing waits",fenced_election="false"}', values: 0+60x20}
      - {series: 'fenced_lock_hold_threshold_seconds{job="pods",app="reports",instance="2"}', values: 7200x20}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="reports",instance="2",fenced_group="g",fenced_job="reports"}', values: 0+60x20}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="reports",instance="2",fenced_job="reports"}', values: 0+60x20}
      - {series: 'fenced_lock_hold_age_seconds{job="pods",app="reports",instance="2",fenced_group="reports holds",fenced_election="false"}', values: 0+60x20}
      - {series: 'fenced_lock_wait_age_seconds{job="pods",app="reports",instance="2",fenced_group="reports waits",fenced_election="false"}', values: 0+60x20}
    promql_expr_test:
      - {eval_time: 10m, expr: ALERTS, exp_samples: []}
      - eval_time: 20m
        expr: count by (alertname, fenced_group, fenced_job) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FencedJobOverdue",fenced_job="billing"}', value: 1}
          - {labels: '{alertname="FencedJobOverdue",fenced_group="g",fenced_job="billing"}', value: 1}
          - {labels: '{alertname="FencedLongHold",fenced_group="billing holds"}', value: 1}
          - {labels: '{alertname="FencedWaiterStuck",fenced_group="billing waits"}', value: 1}

  # With that chart, replicas differ in their node, their revision, and their place in a StatefulSet.
  # One hung replica fires nothing. If all fail, there is one alert, with the time of the least overdue.
  - interval: 1m
    input_series:
      - {series: 'fenced_lock_hold_threshold_seconds{job="pods",app="web",instance="web:0",pod="web-0",node="n0",pod_template_hash="old"}', values: 600x30}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="web",instance="web:0",pod="web-0",node="n0",pod_template_hash="old",fenced_job="billing"}', values: 0+60x30}
      - {series: 'fenced_lock_hold_threshold_seconds{job="pods",app="web",instance="web:1",pod="web-1",node="n1",pod_template_hash="new"}', values: 600x30}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="web",instance="web:1",pod="web-1",node="n1",pod_template_hash="new",fenced_job="billing"}', values: 0x15 60+60x14}
      - {series: 'fenced_lock_hold_threshold_seconds{job="pods",app="db",instance="db:0",pod="db-0",node="n0",controller_revision_hash="old",statefulset_kubernetes_io_pod_name="db-0",apps_kubernetes_io_pod_index="0"}', values: 600x30}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="db",instance="db:0",pod="db-0",node="n0",controller_revision_hash="old",statefulset_kubernetes_io_pod_name="db-0",apps_kubernetes_io_pod_index="0",fenced_job="billing"}', values: 0+60x30}
      - {series: 'fenced_lock_hold_threshold_seconds{job="pods",app="db",instance="db:1",pod="db-1",node="n1",controller_revision_hash="new",statefulset_kubernetes_io_pod_name="db-1",apps_kubernetes_io_pod_index="1"}', values: 600x30}
      - {series: 'fenced_job_overdue_seconds{job="pods",app="db",instance="db:1",pod="db-1",node="n1",controller_revision_hash="new",statefulset_kubernetes_io_pod_name="db-1",apps_kubernetes_io_pod_index="1",fenced_job="billing"}', values: 0x15 60+60x14}
    promql_expr_test:
      - {eval_time: 25m, expr: ALERTS, exp_samples: []}
    alert_rule_test:
      - eval_time: 30m
        alertname: FencedJobOverdue
        exp_alerts:
          - exp_labels: {job: pods, app: web, fenced_job: billing, severity: critical}
            exp_annotations: &overdue
              summary: The periodic job billing has stopped succeeding, and is overdue by 15m 0s.
              runbook_url: https://github.com/fenced-go/fenced/blob/main/docs/runbook.md#a-periodic-job-does-not-succeed
          - exp_labels: {job: pods, app: db, fenced_job: billing, severity: critical}
            exp_annotations: *overdue
