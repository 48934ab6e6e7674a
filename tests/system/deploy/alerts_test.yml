# Each alert rule on made-up series: when it is silent, and when it is not. For `promtool test rules`.
rule_files: [../../../deploy/prometheus/alerts.yml]
evaluation_interval: 15s
tests:
  - name: a cluster that is well
    interval: 15s
    input_series:
      - {series: 'up{job="assent", instance="n1"}', values: 1x120}
      - {series: 'assent_up{job="assent", instance="n1"}', values: 1x120}
      - {series: 'assent_raft_has_leader{job="assent", instance="n1"}', values: 1x120}
      - {series: 'assent_raft_leader_changes_total{job="assent", instance="n1"}', values: 7x60 8x60}
      - {series: 'assent_raft_proposals_total{job="assent", instance="n1", result="committed"}', values: 0+100x120}
      - {series: 'assent_raft_proposals_total{job="assent", instance="n1", result="refused"}', values: 0+1x120}
      - {series: 'assent_disk_free_bytes{job="assent", instance="n1"}', values: 1000x120}
      - {series: 'assent_disk_wanted_bytes{job="assent", instance="n1"}', values: 100x120}
      - {series: 'assent_store_bytes{job="assent", instance="n1"}', values: 99x120}
      - {series: 'assent_store_quota_bytes{job="assent", instance="n1"}', values: 0x120}
      - {series: 'assent_peer_lag_entries{job="assent", instance="n1", peer="n2"}', values: 20000x120}
    alert_rule_test:
      - {eval_time: 5m, alertname: AssentNoLeader}
      - {eval_time: 5m, alertname: AssentMemberDown}
      - {eval_time: 30m, alertname: AssentLeaderChanges}
      - {eval_time: 30m, alertname: AssentFailedProposals}
      - {eval_time: 30m, alertname: AssentDiskNearlyFull}
      - {eval_time: 30m, alertname: AssentQuotaNearlyExceeded}
      - {eval_time: 30m, alertname: AssentMemberBehind}

  - name: nobody leads, and one node is gone
    interval: 15s
    input_series:
      - {series: 'up{job="assent", instance="n1"}', values: 1x40}
      - {series: 'up{job="assent", instance="n2"}', values: 0x40}
      - {series: 'assent_up{job="assent", instance="n1"}', values: 1x40}
      - {series: 'assent_raft_has_leader{job="assent", instance="n1"}', values: 1x4 0x36}
    alert_rule_test:
      - {eval_time: 1m, alertname: AssentNoLeader}
      - eval_time: 3m
        alertname: AssentNoLeader
        exp_alerts:
          - exp_labels: {job: assent, severity: critical}
            exp_annotations:
              summary: The cluster has no leader, so nothing can be written
              runbook: docs/operations.md#no_leader
      - {eval_time: 1m, alertname: AssentMemberDown}
      - eval_time: 3m
        alertname: AssentMemberDown
        exp_alerts:
          - exp_labels: {job: assent, instance: n2, severity: warning}
            exp_annotations:
              summary: n2 does not answer
              runbook: docs/operations.md#member_silent

  - name: nobody answers
    interval: 15s
    input_series:
      - {series: 'up{job="assent", instance="n1"}', values: 0x40}
    alert_rule_test:
      - eval_time: 3m
        alertname: AssentNoLeader
        exp_alerts:
          - exp_labels: {job: assent, severity: critical}
            exp_annotations:
              summary: The cluster has no leader, so nothing can be written
              runbook: docs/operations.md#no_leader

  - name: one pod is deleted, and later all
    interval: 15s
    input_series:
      - {series: 'up{job="assent", instance="n1"}', values: 1x40 stale}
      - {series: 'up{job="assent", instance="n2"}', values: 1x20 stale}
      - {series: 'assent_raft_has_leader{job="assent", instance="n1"}', values: 1x40 stale}
      - {series: 'assent_raft_members{job="assent", instance="n1", role="voter"}', values: 1x40 stale}
      - {series: 'assent_raft_members{job="assent", instance="n1", role="learner"}', values: 1x40 stale}
    alert_rule_test:
      - {eval_time: 5m, alertname: AssentMemberMissing}
      - eval_time: 8m
        alertname: AssentMemberMissing
        exp_alerts:
          - exp_labels: {job: assent, severity: warning}
            exp_annotations:
              summary: Prometheus finds no address for 1 of the members
              runbook: docs/operations.md#member_silent
      - {eval_time: 8m, alertname: AssentNoLeader}
      - eval_time: 12m
        alertname: AssentNoLeader
        exp_alerts:
          - exp_labels: {job: assent, severity: critical}
            exp_annotations:
              summary: The cluster has no leader, so nothing can be written
              runbook: docs/operations.md#no_leader

  - name: a node serves HTTP, and its neighbour, the node itself, does not answer
    interval: 15s
    input_series:
      - {series: 'up{job="assent", instance="n1"}', values: 1x40}
      - {series: 'assent_up{job="assent", instance="n1"}', values: 0x40}
    alert_rule_test:
      - eval_time: 3m
        alertname: AssentMemberDown
        exp_alerts:
          - exp_labels: {job: assent, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 does not answer
              runbook: docs/operations.md#member_silent

  - name: alarms that two nodes report, until they end
    interval: 15s
    input_series:
      - {series: 'assent_alarm{job="assent", instance="n1", name="fenced", subject="n3"}', values: 1x8}
      - {series: 'assent_alarm{job="assent", instance="n2", name="fenced", subject="n3"}', values: 1x8}
      - {series: 'assent_alarm{job="assent", instance="n2", name="quorum_at_risk", subject=""}', values: 1x8 stale}
    alert_rule_test:
      - eval_time: 1m
        alertname: AssentAlarm
        exp_alerts:
          - exp_labels: {job: assent, name: fenced, subject: n3, severity: warning}
            exp_annotations:
              summary: Alarm fenced n3
              runbook: docs/operations.md#fenced
      - eval_time: 1m
        alertname: AssentQuorumAtRisk
        exp_alerts:
          - exp_labels: {job: assent, severity: critical}
            exp_annotations:
              summary: The cluster stops if one more node fails
              runbook: docs/operations.md#quorum_at_risk
      - {eval_time: 3m, alertname: AssentQuorumAtRisk}
      - {eval_time: 10m, alertname: AssentAlarm}

  - name: first only a fenced node refuses puts, and then the leader
    interval: 15s
    input_series:
      - {series: 'assent_raft_is_leader{job="assent", instance="n1"}', values: 1x40}
      - {series: 'assent_raft_is_leader{job="assent", instance="n2"}', values: 0x40}
      - {series: 'assent_puts_refused{job="assent", instance="n1"}', values: 0x19 1x20}
      - {series: 'assent_puts_refused{job="assent", instance="n2"}', values: 1x40}
    alert_rule_test:
      - {eval_time: 5m30s, alertname: AssentPutsRefused}
      - eval_time: 7m
        alertname: AssentPutsRefused
        exp_alerts:
          - exp_labels: {job: assent, severity: critical}
            exp_annotations:
              summary: The cluster refuses puts, because a disk, a memory or the store is full
              runbook: docs/operations.md#puts-are-refused

  - name: one proxy cannot start, and another is back at once
    interval: 15s
    input_series:
      - {series: 'assent_etcd_proxy_down_milliseconds{job="assent", instance="n1"}', values: 0+15000x8}
      - {series: 'assent_etcd_proxy_down_milliseconds{job="assent", instance="n2"}', values: 0x3 9000 0x3}
    alert_rule_test:
      - {eval_time: 45s, alertname: AssentEtcdProxyDown}
      - eval_time: 1m
        alertname: AssentEtcdProxyDown
        exp_alerts:
          - exp_labels: {job: assent, instance: n1, severity: warning}
            exp_annotations:
              summary: The etcd proxy of n1 does not run
              runbook: docs/operations.md#the-etcd-proxy-does-not-run

  - name: a user floods the cluster
    interval: 15s
    input_series:
      - {series: 'assent_alarm{job="assent", instance="n1", name="limit_near", subject="watches"}', values: 1x60}
      - {series: 'assent_user_refused_total{job="assent", instance="n1", user="web"}', values: 0+150x60}
      - {series: 'assent_user_refused_total{job="assent", instance="n1", user="billing"}', values: 0+1x60}
    alert_rule_test:
      - {eval_time: 30s, alertname: AssentLimitNear}
      - {eval_time: 2m, alertname: AssentAlarm}
      - eval_time: 2m
        alertname: AssentLimitNear
        exp_alerts:
          - exp_labels: {job: assent, subject: watches, severity: warning}
            exp_annotations:
              summary: The limit watches is nearly used up; assent doctor names the user
              runbook: docs/operations.md#limit_near
      - eval_time: 10m
        alertname: AssentUserRefused
        exp_alerts:
          - exp_labels: {job: assent, user: web, severity: warning}
            exp_annotations:
              summary: The user web sends more than its share or its limit allows
              runbook: docs/operations.md#one-program-floods-the-cluster

  - name: everything is slow, late and nearly full
    interval: 15s
    input_series:
      - {series: 'assent_raft_leader_changes_total{job="assent", instance="n1"}', values: 0x30 1+1x5 6x90}
      - {series: 'assent_raft_proposals_total{job="assent", instance="n1", result="committed"}', values: 0+90x120}
      - {series: 'assent_raft_proposals_total{job="assent", instance="n1", result="abandoned"}', values: 0+10x120}
      - {series: 'assent_wal_sync_seconds_bucket{job="assent", instance="n1", le="0.4"}', values: 0x120}
      - {series: 'assent_wal_sync_seconds_bucket{job="assent", instance="n1", le="0.8"}', values: 0+10x120}
      - {series: 'assent_wal_sync_seconds_bucket{job="assent", instance="n1", le="+Inf"}', values: 0+10x120}
      - {series: 'assent_peer_round_trip_seconds_bucket{job="assent", instance="n1", peer="n2", le="0.1"}', values: 0x120}
      - {series: 'assent_peer_round_trip_seconds_bucket{job="assent", instance="n1", peer="n2", le="0.2"}', values: 0+10x120}
      - {series: 'assent_peer_round_trip_seconds_bucket{job="assent", instance="n1", peer="n2", le="+Inf"}', values: 0+10x120}
      - {series: 'assent_client_request_seconds_bucket{job="assent", instance="n1", kind="write", le="0.1"}', values: 0x120}
      - {series: 'assent_client_request_seconds_bucket{job="assent", instance="n1", kind="write", le="0.2"}', values: 0+10x120}
      - {series: 'assent_client_request_seconds_bucket{job="assent", instance="n1", kind="write", le="+Inf"}', values: 0+10x120}
      - {series: 'assent_client_request_seconds_bucket{job="assent", instance="n1", kind="admin", le="0.2"}', values: 0x120}
      - {series: 'assent_client_request_seconds_bucket{job="assent", instance="n1", kind="admin", le="+Inf"}', values: 0+10x120}
      - {series: 'assent_alarm{job="assent", instance="n1", name="member_behind", subject="n2"}', values: 1x120}
      - {series: 'assent_lost_frames_total{job="assent", instance="n1", reason="connection_refused"}', values: 0+1x120}
      - {series: 'assent_lost_frames_total{job="assent", instance="n1", reason="peer_unreachable"}', values: 0+9x120}
      - {series: 'assent_disk_free_bytes{job="assent", instance="n1"}', values: 104857600x120}
      - {series: 'assent_disk_wanted_bytes{job="assent", instance="n1"}', values: 100000000x120}
      - {series: 'assent_store_bytes{job="assent", instance="n1"}', values: 96x120}
      - {series: 'assent_store_quota_bytes{job="assent", instance="n1"}', values: 100x120}
    alert_rule_test:
      - eval_time: 15m
        alertname: AssentLeaderChanges
        exp_alerts:
          - exp_labels: {job: assent, severity: warning}
            exp_annotations:
              summary: The leader changed 6 times in 15 minutes
              runbook: docs/operations.md#frequent-changes-of-the-leader
      - {eval_time: 5m, alertname: AssentSlowSyncs}
      - eval_time: 25m
        alertname: AssentFailedProposals
        exp_alerts:
          - exp_labels: {job: assent, severity: warning}
            exp_annotations:
              summary: More than 5 % of all writes fail
              runbook: docs/operations.md#writes-that-fail
      - eval_time: 25m
        alertname: AssentSlowSyncs
        exp_alerts:
          - exp_labels: {job: assent, instance: n1, severity: warning}
            exp_annotations:
              summary: The disk of n1 takes 796ms for a sync
              runbook: docs/operations.md#slow-disks-networks-and-requests
      - eval_time: 25m
        alertname: AssentSlowPeers
        exp_alerts:
          - exp_labels: {job: assent, instance: n1, peer: n2, severity: warning}
            exp_annotations:
              summary: n2 takes 199ms to answer n1
              runbook: docs/operations.md#slow-disks-networks-and-requests
      - eval_time: 25m
        alertname: AssentSlowRequests
        exp_alerts:
          - exp_labels: {job: assent, kind: write, severity: warning}
            exp_annotations:
              summary: A write takes 199ms
              runbook: docs/operations.md#slow-disks-networks-and-requests
      - eval_time: 25m
        alertname: AssentMemberBehind
        exp_alerts:
          - exp_labels: {job: assent, peer: n2, severity: warning}
            exp_annotations:
              summary: n2 does not keep up with the leader
              runbook: docs/operations.md#member_behind
      - {eval_time: 25m, alertname: AssentAlarm}
      - eval_time: 25m
        alertname: AssentClientsRefused
        exp_alerts:
          - exp_labels: {job: assent, instance: n1, reason: connection_refused, severity: warning}
            exp_annotations:
              summary: n1 takes no more clients
              runbook: docs/operations.md#clients-that-are-turned-away
      - eval_time: 25m
        alertname: AssentDiskNearlyFull
        exp_alerts:
          - exp_labels: {job: assent, instance: n1, severity: warning}
            exp_annotations:
              summary: The disk of n1 has only 100MiB left
              runbook: docs/operations.md#space_low
      - eval_time: 25m
        alertname: AssentQuotaNearlyExceeded
        exp_alerts:
          - exp_labels: {job: assent, severity: warning}
            exp_annotations:
              summary: The store has 96% of its quota
              runbook: docs/operations.md#quota_exceeded

  - name: the workers of two jobs are gone for some minutes
    interval: 1m
    input_series:
      - {series: 'assent_jobs_overdue{job="assent", instance="n1"}', values: 0x4 2x4 0x4}
      - {series: 'assent_jobs_overdue{job="assent", instance="n2"}', values: 0x4 2x4 0x4}
    alert_rule_test:
      - {eval_time: 4m, alertname: AssentJobOverdue}
      - eval_time: 8m
        alertname: AssentJobOverdue
        exp_alerts:
          - exp_labels: {job: assent, severity: warning}
            exp_annotations:
              summary: 2 of the scheduled jobs are overdue; assent jobs names them
              runbook: docs/operations.md#a-job-is-overdue
      - {eval_time: 12m, alertname: AssentJobOverdue}

  - name: the workers of a queue are gone, and one server shows no names
    interval: 1m
    input_series:
      - {series: 'assent_queue_oldest_seconds{job="assent", instance="n1", name="/mails"}', values: 0+60x20 0x5}
      - {series: 'assent_queue_oldest_seconds{job="assent", instance="n2", name="/mails"}', values: 0+60x20 0x5}
      - {series: 'assent_queue_oldest_seconds{job="assent", instance="n1", name="/blip"}', values: 0x18 9000 0x5}
      - {series: 'assent_queue_oldest_seconds{job="closed", instance="n3"}', values: 0+60x20 0x5}
    alert_rule_test:
      - {eval_time: 16m, alertname: AssentJobWaitsLong}
      - eval_time: 19m
        alertname: AssentJobWaitsLong
        exp_alerts:
          - exp_labels: {job: assent, name: /mails, severity: warning}
            exp_annotations:
              summary: A job has waited for 19m 0s in /mails
              runbook: docs/operations.md#a-job-waits-long
          - exp_labels: {job: closed, severity: warning}
            exp_annotations:
              summary: A job has waited for 19m 0s in a queue
              runbook: docs/operations.md#a-job-waits-long
      - {eval_time: 22m, alertname: AssentJobWaitsLong}

  - name: two jobs die, and are retried
    interval: 1m
    input_series:
      - {series: 'assent_queue_jobs{job="assent", instance="n1", name="/mails", state="dead"}', values: 0x4 2x4 0x4}
      - {series: 'assent_queue_jobs{job="assent", instance="n1", name="/mails", state="waiting"}', values: 7x14}
    alert_rule_test:
      - {eval_time: 4m, alertname: AssentJobsDead}
      - eval_time: 8m
        alertname: AssentJobsDead
        exp_alerts:
          - exp_labels: {job: assent, name: /mails, severity: warning}
            exp_annotations:
              summary: 2 of the jobs in /mails are dead
              runbook: docs/operations.md#jobs-are-dead
      - {eval_time: 12m, alertname: AssentJobsDead}

  - name: one server leaves queues out, and the search of another is old
    interval: 1m
    input_series:
      - {series: 'assent_jobs_incomplete{job="cut", instance="n1"}', values: 0x4 1x20}
      - {series: 'assent_jobs_age_seconds{job="slow", instance="n2", of="search"}', values: 5000x4 90000x20}
    alert_rule_test:
      - {eval_time: 12m, alertname: AssentJobsUnwatched}
      - eval_time: 16m
        alertname: AssentJobsUnwatched
        exp_alerts:
          - exp_labels: {job: cut, severity: warning}
            exp_annotations: &unwatched
              summary: The series of queues and schedules are incomplete or old
              runbook: docs/operations.md#queues-and-schedules
          - exp_labels: {job: slow, severity: warning}
            exp_annotations: *unwatched

  - name: no backup succeeds after the first hour
    interval: 1m
    input_series:
      - {series: 'assent_snapshot_last_good_timestamp_seconds{job="node", instance="b1"}', values: 0x59 3600x200}
    alert_rule_test:
      - {eval_time: 2h, alertname: AssentBackupTooOld}
      - eval_time: 4h
        alertname: AssentBackupTooOld
        exp_alerts:
          - exp_labels: {job: node, instance: b1, severity: warning}
            exp_annotations:
              summary: The last good backup is 3h 0m 0s old
              runbook: docs/operations.md#backups-by-schedule

  - name: one schedule starts before its cluster, and another never saves
    interval: 1m
    input_series:
      # The tests' time begins in 1970, so the time of no backup lies before that.
      - {series: 'assent_snapshot_last_good_timestamp_seconds{job="node", instance="early"}', values: -2e9x7 480x20}
      - {series: 'assent_snapshot_last_good_timestamp_seconds{job="node", instance="never"}', values: -2e9x28}
    alert_rule_test:
      - {eval_time: 7m, alertname: AssentBackupTooOld}
      - eval_time: 20m
        alertname: AssentBackupTooOld
        exp_alerts:
          - exp_labels: {job: node, instance: never, severity: warning}
            exp_annotations:
              summary: No backup has succeeded yet
              runbook: docs/operations.md#backups-by-schedule

  - name: the archiver ends, and in another cluster all nodes restart without it
    interval: 1m
    input_series:
      - {series: 'assent_archive_lag_milliseconds{job="a", instance="n1"}', values: 2000x10 60000+60000x20}
      - {series: 'assent_archive_lag_milliseconds{job="a", instance="n2"}', values: 0+60000x31}
      - {series: 'assent_archive_lag_milliseconds{job="none", instance="n1"}', values: 0x31}
      - {series: 'assent_archive_lag_milliseconds{job="b", instance="n1"}', values: 2000x10 0x20}
      - {series: 'assent_archives_expected{job="b", instance="n1"}', values: 1x31}
      - {series: 'assent_archive_lag_milliseconds{job="forgotten", instance="n1"}', values: 2000x10 0x20}
      - {series: 'assent_archives_expected{job="forgotten", instance="n1"}', values: 1x10 0x20}
    alert_rule_test:
      - {eval_time: 10m, alertname: AssentArchiveBehind}
      - eval_time: 20m
        alertname: AssentArchiveBehind
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations: &archive
              summary: The archive has saved nothing for minutes
              runbook: docs/operations.md#the-archive-is-behind
          - exp_labels: {job: b, severity: warning}
            exp_annotations: *archive

  - name: the changes are saved, but no base backup, and nobody verifies
    interval: 1m
    input_series:
      - {series: 'assent_archive_base_age_milliseconds{job="a", instance="n1"}', values: 0+60000x31}
      - {series: 'assent_archive_base_interval_milliseconds{job="a", instance="n1"}', values: 300000x31}
      - {series: 'assent_archive_verify_age_milliseconds{job="a", instance="n1"}', values: 2677800000+60000x31}
    alert_rule_test:
      - {eval_time: 10m, alertname: AssentArchiveBaseTooOld}
      - {eval_time: 10m, alertname: AssentArchiveNotVerified}
      - eval_time: 20m
        alertname: AssentArchiveBaseTooOld
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: The archive has missed a base backup
              runbook: docs/operations.md#the-archive-is-behind
      - eval_time: 20m
        alertname: AssentArchiveNotVerified
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: The archive has not been verified for a month
              runbook: docs/operations.md#the-archive-is-behind

  - name: one node keeps crashing, and another is restarted once
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="assent", instance="n1"}', values: 1 stale 2 stale 3 4x30}
      - {series: 'process_start_time_seconds{job="assent", instance="n2"}', values: 1 2x34}
    alert_rule_test:
      - eval_time: 6m
        alertname: AssentMemberRestarts
        exp_alerts:
          - exp_labels: {job: assent, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 was started 3 times in 15 minutes
              runbook: docs/operations.md#a-node-keeps-crashing
      - {eval_time: 30m, alertname: AssentMemberRestarts}

  - name: the panel Alarms with no alarm, with one, with a silent node and without a target
    interval: 1m
    input_series:
      - {series: 'assent_up{job="$job", instance="n1"}', values: 1 1 0 stale}
      - {series: 'assent_alarm{job="$job", instance="n1", name="fenced", subject="n3"}', values: _ 1 stale}
    alert_rule_test: []
    promql_expr_test:
      - expr: &alarms count(max by (name, subject) (assent_alarm{job="$job"})) or (max(assent_up{job="$job"}) - 1) or vector(-1)
        eval_time: 0m
        exp_samples: [{labels: "{}", value: 0}]
      - {expr: *alarms, eval_time: 1m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *alarms, eval_time: 2m, exp_samples: [{labels: "{}", value: -1}]}
      - {expr: *alarms, eval_time: 3m, exp_samples: [{labels: "{}", value: -1}]}
