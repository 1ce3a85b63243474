# Alarms for Prometheus; alerts.md says why, and what to do. Check changes with
# promtool check rules alerts.yml
#
# Only raft's leader reports locks, queues, topics and schedules. Those alarms drop the label instance, and
# look back two minutes, so that they go on while another machine becomes the leader.
groups:
  - name: quorate
    rules:
      - alert: QuorateDown
        # A pod that is replaced keeps its name, but is another instance.
        expr: >
          (up == 0 and on (job, instance) last_over_time(quorate_quorum[7d]))
          or (up == 0 and on (job, namespace, pod) last_over_time(quorate_quorum{pod!=""}[7d]))
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} had a node, and does not answer Prometheus"}
      - alert: QuorateClusterDown
        # A pod that has no address is no target, so it has no series "up".
        expr: count by (job, namespace) (last_over_time(quorate_quorum[7d])) unless on (job, namespace) quorate_quorum
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "no node of the job {{ $labels.job }} answers Prometheus"}
      - alert: QuorateNoQuorum
        expr: quorate_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} reaches no majority: nothing can be locked or written there"}
      - alert: QuorateProblem
        expr: quorate_problem == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has the problem {{ $labels.code }}: see peer status there"}
      - alert: QuorateCallbackHangs
        expr: quorate_callback_hung_seconds > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "a callback of the {{ $labels.kind }} {{ $labels.name }} on {{ $labels.instance }} has outlived its context by {{ $value | humanizeDuration }}"}
      - alert: QuorateOverloaded
        expr: increase(quorate_writes_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} rejects writes, because they come faster than the disks store them"}
      - alert: QuorateLeaderChanges
        expr: round(increase(quorate_events_total{type="leader_changed"}[1h])) > 6
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} saw raft's leader change {{ $value | humanize }} times in an hour"}
      - alert: QuorateSessionsLost
        expr: round(increase(quorate_events_total{type="session_lost"}[1h])) > 2
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} lost its locks {{ $value | humanize }} times in an hour"}
      - alert: QuorateLockWait
        expr: time() - max by (job, lock) (last_over_time(quorate_lock_waiting_since_timestamp_seconds{lock!~"topic/.*/.*"}[2m])) > 3600 # a subscriber's standby waits on purpose
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "somebody waits for the lock {{ $labels.lock }} for {{ $value | humanizeDuration }}"}
      - alert: QuorateQueueWaits
        expr: time() - max by (job, queue) (last_over_time(quorate_queue_oldest_timestamp_seconds[2m])) > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "an item of the queue {{ $labels.queue }} waits for {{ $value | humanizeDuration }}"}
      - alert: QuorateDeadLetters
        expr: max by (job, queue) (last_over_time(quorate_queue_items{state="dead"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} items of the queue {{ $labels.queue }} were given up"}
      - alert: QuorateTopicBehind
        expr: max by (job, topic, subscriber) (last_over_time(quorate_topic_behind[2m]) / ignoring(subscriber) group_left last_over_time(quorate_topic_messages[2m]) * ignoring(subscriber) group_left last_over_time(quorate_topic_filled_ratio[2m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.subscriber }} is behind by {{ $value | humanizePercentage }} of what the topic {{ $labels.topic }} keeps"}
      - alert: QuorateTopicMissed
        expr: max by (job, topic, subscriber) (last_over_time(quorate_topic_missed_total[2m])) - min by (job, topic, subscriber) (min_over_time(quorate_topic_missed_total[1h])) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.subscriber }} has missed {{ $value }} messages of the topic {{ $labels.topic }} in an hour"}
      - alert: QuorateScheduleLate
        expr: time() - max by (job, schedule) (last_over_time(quorate_schedule_next_timestamp_seconds[2m])) > 900 < 604800
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the schedule {{ $labels.schedule }} is late by {{ $value | humanizeDuration }}"}
      - alert: QuorateScheduleFailed
        expr: max by (job, schedule) (last_over_time(quorate_schedule_failed[2m])) == 1
        labels: {severity: warning}
        annotations: {summary: "the last run of the schedule {{ $labels.schedule }} failed"}
      - alert: QuorateScrapePartial
        expr: max by (job, kind) (quorate_scrape_failed) == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "the {{ $labels.kind }} metrics are missing, so their alerts cannot fire"}
      - alert: QuorateDatabaseFull
        expr: quorate_database_in_use_bytes / quorate_database_quota_bytes > 0.7
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "the database is full to {{ $value | humanizePercentage }}; at its quota the cluster rejects writes"}
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < 1e9
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left; below 128 MiB it refuses writes"}
      - alert: QuorateCertificateEnds
        expr: quorate_certificate_end_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: critical}
        annotations: {summary: "the certificates of {{ $labels.instance }} end in {{ $value | humanizeDuration }}, and were not renewed"}
