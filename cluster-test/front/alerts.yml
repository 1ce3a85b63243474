# What docs/alerts.yml must notice, and what not: promtool test rules alerts.yml
rule_files: [../../docs/alerts.yml]
evaluation_interval: 1m
tests:
  - name: each trouble has its alarm
    interval: 1m
    input_series:
      - {series: 'quorate_quorum{instance="box1"}', values: '1x9 0x110'}
      - {series: 'quorate_quorum{instance="box2"}', values: '1x9 stale'}
      - {series: 'quorate_callback_hung_seconds{instance="box1", kind="queue", name="mail"}', values: '_x9 20+60x110'}
      - {series: 'up{instance="box2"}', values: '1x9 0x110'}
      - {series: 'up{instance="printer"}', values: '0x120'}
      - {series: 'quorate_problem{instance="box1", code="space-low"}', values: '_x9 1x110'}
      - {series: 'quorate_events_total{instance="box1", type="leader_changed"}', values: '1x70 2+1x49'}
      - {series: 'quorate_events_total{instance="box1", type="session_lost"}', values: '0x117 1 2 3'}
      - {series: 'quorate_lock_waiting_since_timestamp_seconds{instance="box1", lock="nightly"}', values: '600x120'}
      - {series: 'quorate_queue_oldest_timestamp_seconds{instance="box1", queue="mail"}', values: '600x120'}
      - {series: 'quorate_queue_items{instance="box1", queue="mail", state="dead"}', values: '2x120'}
      - {series: 'quorate_schedule_next_timestamp_seconds{instance="box1", schedule="report"}', values: '600x120'}
      - {series: 'quorate_schedule_failed{instance="box1", schedule="report"}', values: '0x9 1x110'}
      - {series: 'quorate_scrape_failed{instance="box1", kind="queue"}', values: '0x9 1x110'}
      - {series: 'quorate_database_in_use_bytes{instance="box1"}', values: '4e8x120'}
      - {series: 'quorate_database_quota_bytes{instance="box1"}', values: '5e8x120'}
      - {series: 'quorate_disk_free_bytes{instance="box1"}', values: '524288000x120'}
      - {series: 'quorate_certificate_end_timestamp_seconds{instance="box1"}', values: '93600x120'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: # all that there are
          - {labels: '{alertname="QuorateCallbackHangs"}', value: 1}
          - {labels: '{alertname="QuorateDown"}', value: 1}
          - {labels: '{alertname="QuorateNoQuorum"}', value: 1}
          - {labels: '{alertname="QuorateProblem"}', value: 1}
          - {labels: '{alertname="QuorateLeaderChanges"}', value: 1}
          - {labels: '{alertname="QuorateSessionsLost"}', value: 1}
          - {labels: '{alertname="QuorateLockWait"}', value: 1}
          - {labels: '{alertname="QuorateQueueWaits"}', value: 1}
          - {labels: '{alertname="QuorateDeadLetters"}', value: 1}
          - {labels: '{alertname="QuorateScheduleLate"}', value: 1}
          - {labels: '{alertname="QuorateScheduleFailed"}', value: 1}
          - {labels: '{alertname="QuorateScrapePartial"}', value: 1}
          - {labels: '{alertname="QuorateDatabaseFull"}', value: 1}
          - {labels: '{alertname="QuorateDiskFull"}', value: 1}
          - {labels: '{alertname="QuorateCertificateEnds"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname=~".*(Quorum|Problem|Failed|Waits|Wait|Late)"})
        eval_time: 9m # before anything has happened
        exp_samples: []
    alert_rule_test: # what a person reads
      - alertname: QuorateSessionsLost
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, instance: box1, type: session_lost}
            exp_annotations: {summary: box1 lost its locks 3 times in an hour}
      - alertname: QuorateLockWait
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, lock: nightly}
            exp_annotations: {summary: somebody waits for the lock nightly for 1h 50m 0s}
      - alertname: QuorateDiskFull
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, instance: box1}
            exp_annotations: {summary: box1 has 500MiB of disk left; below 128 MiB it refuses writes}
      - alertname: QuorateCertificateEnds
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: critical, instance: box1}
            exp_annotations: {summary: 'the certificates of box1 end in 1d 0h 0m 0s, and were not renewed'}

  # Five machines are restarted one after another, each while it leads: box1 first, box5 last.
  # A process counts from 0 again, and the first leader that it sees.
  - name: a rolling restart is no trouble
    interval: 15s
    input_series:
      - {series: 'quorate_quorum{instance="box1"}', values: '1x40 _ 0 1x200'}
      - {series: 'quorate_quorum{instance="box5"}', values: '1x56 _ 0 1x184'}
      - {series: 'quorate_problem{instance="box5", code="voter-missing"}', values: '_x40 1x1 stale _x1 1x1 stale _x1 1x1 stale _x1 1x1 stale _x180'}
      - {series: 'quorate_events_total{instance="box1", type="leader_changed"}', values: '1x40 _ 1x3 2x3 3x3 4x3 5x180'}
      - {series: 'quorate_events_total{instance="box5", type="leader_changed"}', values: '1x40 2x3 3x3 4x3 5x3 _ 1x180'}
      - {series: 'quorate_events_total{instance="box5", type="session_lost"}', values: '0x240'}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: []}

  # box1 leads for 30 minutes, one scrape finds no leader, and then box2 leads.
  - name: alarms outlast a leader
    interval: 1m
    input_series:
      - {series: 'quorate_lock_waiting_since_timestamp_seconds{instance="box1", lock="l"}', values: '-3600x30 stale'}
      - {series: 'quorate_lock_waiting_since_timestamp_seconds{instance="box2", lock="l"}', values: '_x32 -3600x10'}
      - {series: 'quorate_queue_oldest_timestamp_seconds{instance="box1", queue="q"}', values: '0x30 stale'}
      - {series: 'quorate_queue_oldest_timestamp_seconds{instance="box2", queue="q"}', values: '_x32 0x10'}
      - {series: 'quorate_queue_items{instance="box1", queue="q", state="dead"}', values: '2x30 stale'}
      - {series: 'quorate_queue_items{instance="box2", queue="q", state="dead"}', values: '_x32 2x10'}
      - {series: 'quorate_schedule_next_timestamp_seconds{instance="box1", schedule="s"}', values: '0x30 stale'}
      - {series: 'quorate_schedule_next_timestamp_seconds{instance="box2", schedule="s"}', values: '_x32 0x10'}
      - {series: 'quorate_schedule_failed{instance="box1", schedule="s"}', values: '1x30 stale'}
      - {series: 'quorate_schedule_failed{instance="box2", schedule="s"}', values: '_x32 1x10'}
      - {series: 'quorate_topic_behind{instance="box1", topic="t", subscriber="s"}', values: '9x30 stale'}
      - {series: 'quorate_topic_behind{instance="box2", topic="t", subscriber="s"}', values: '_x32 9x10'}
      - {series: 'quorate_topic_messages{instance="box1", topic="t"}', values: '9x30 stale'}
      - {series: 'quorate_topic_messages{instance="box2", topic="t"}', values: '_x32 9x10'}
      - {series: 'quorate_topic_filled_ratio{instance="box1", topic="t"}', values: '1x30 stale'}
      - {series: 'quorate_topic_filled_ratio{instance="box2", topic="t"}', values: '_x32 1x10'}
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[9m30s]) == 10) # in each of the last ten minutes
        eval_time: 38m
        exp_samples: [{labels: '{}', value: 6}]
  - name: all pods are replaced, and stay down
    interval: 1m
    input_series:
      - {series: 'quorate_quorum{job="pods", namespace="a", pod="peer-0", instance="10.244.1.1:4783"}', values: '1x10 stale'}
      - {series: 'quorate_quorum{job="pods", namespace="a", pod="peer-1", instance="10.244.1.2:4783"}', values: '1x10 stale'}
      - {series: 'up{job="pods", namespace="a", pod="peer-0", instance="10.244.2.1:4783"}', values: '_x12 0x60'} # peer-1 is pending
      - {series: 'up{job="pods", namespace="a", pod="printer", instance="10.244.2.9:80"}', values: '0x72'}
      - {series: 'quorate_quorum{job="pods", namespace="b", pod="peer-0", instance="10.244.1.3:4783"}', values: '1x10 stale'}
      - {series: 'quorate_quorum{job="pods", namespace="b", pod="peer-0", instance="10.244.2.3:4783"}', values: '_x12 1x60'}
    promql_expr_test:
      - expr: count by (alertname, namespace, pod) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="QuorateDown", namespace="a", pod="peer-0"}', value: 1}
          - {labels: '{alertname="QuorateClusterDown", namespace="a"}', value: 1}
