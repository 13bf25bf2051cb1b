# Tests for alerts.yaml: promtool test rules alerts_test.yaml
#
# For each alert there are series for which it fires and series for which it does not. If you change
# a threshold, change the numbers here too.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: VectordDown (cluster b has lost one of two nodes)
    interval: 1m
    input_series:
      - {series: 'up{job="vectord", cluster="a", instance="n1"}', values: '0x5'}
      - {series: 'up{job="vectord", cluster="b", instance="n1"}', values: '0x5'}
      - {series: 'up{job="vectord", cluster="b", instance="n2"}', values: '1x5'}
    alert_rule_test:
      - alertname: VectordDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: vectord, cluster: a, severity: critical}
            exp_annotations:
              summary: 'No server of vectord answers'
              runbook_url: docs/operations/runbook.md#vectorddown
  - name: VectordNodeDown (all of cluster b is down, which is VectordDown)
    interval: 1m
    input_series:
      - {series: 'up{job="vectord", cluster="a", instance="n1"}', values: '0x9'}
      - {series: 'up{job="vectord", cluster="a", instance="n2"}', values: '1x9'}
      - {series: 'up{job="vectord", cluster="b", instance="n1"}', values: '0x9'}
    alert_rule_test:
      - alertname: VectordNodeDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vectord, cluster: a, instance: n1, severity: warning}
            exp_annotations:
              summary: 'n1 does not answer, but other nodes do'
              runbook_url: docs/operations/runbook.md#vectordnodedown
  - name: VectordInternalErrors (503 is an election or a start)
    interval: 1m
    input_series:
      - {series: 'vectord_http_requests_total{instance="n1", code="500", method="PUT", route="/a"}', values: '0+1x10'}
      - {series: 'vectord_http_requests_total{instance="n1", code="503", method="PUT", route="/a"}', values: '0+1x10'}
      - {series: 'vectord_http_requests_total{instance="n2", code="500", method="PUT", route="/a"}', values: '_x6 1x3'}
    alert_rule_test:
      - alertname: VectordInternalErrors
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: n1, code: 500, severity: warning}
            exp_annotations:
              summary: 'n1 answered 10 requests with 500 within 10 minutes'
              runbook_url: docs/operations/runbook.md#vectordinternalerrors
          - exp_labels: {instance: n2, code: 500, severity: warning}
            exp_annotations:
              summary: 'n2 answered 1 requests with 500 within 10 minutes'
              runbook_url: docs/operations/runbook.md#vectordinternalerrors
  - name: VectordNoLeader (the cluster has a leader, and n1 is cut off)
    interval: 1m
    input_series:
      - {series: 'vectord_group_current_copies{instance="n1", group="the cluster"}', values: '0x5'}
      - {series: 'vectord_group_current_copies{instance="n2", group="the cluster"}', values: '2x5'}
      - {series: 'vectord_group_current_copies{instance="n1", group="team red"}', values: '0x5'}
      - {series: 'vectord_group_current_copies{instance="n2", group="team red"}', values: '0x5'}
    alert_rule_test:
      - alertname: VectordNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {group: team red, severity: critical}
            exp_annotations:
              summary: 'Writes fail, because team red has no leader'
              runbook_url: docs/operations/runbook.md#vectordnoleader
  - name: VectordTwoLeaders (shard 7 changes its leader, and one scrape is older than the other)
    interval: 1m
    input_series:
      - {series: 'vectord_raft_leader{instance="n1", shard=""}', values: '1x5'}
      - {series: 'vectord_raft_leader{instance="n2", shard=""}', values: '1x5'}
      - {series: 'vectord_raft_leader{instance="n1", shard="7"}', values: '1 1 1 1 0 0'}
      - {series: 'vectord_raft_leader{instance="n2", shard="7"}', values: '0 0 0 1 1 1'}
    alert_rule_test:
      - alertname: VectordTwoLeaders
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The cluster has 2 leaders: some nodes have a cluster of their own'
              runbook_url: docs/operations/runbook.md#vectordtwoleaders
  - name: VectordUnstableLeader (shard 7 elected a leader once on each node, as in a rolling restart)
    interval: 1m
    input_series:
      - {series: 'vectord_raft_elections_won_total{instance="n1", shard=""}', values: '0+1x2 2+0x20'}
      - {series: 'vectord_raft_elections_won_total{instance="n2", shard=""}', values: '0+1x3 3+0x20'}
      - {series: 'vectord_raft_elections_won_total{instance="n1", shard="7"}', values: '0 1x20'}
      - {series: 'vectord_raft_elections_won_total{instance="n2", shard="7"}', values: '0 1x20'}
    alert_rule_test:
      - alertname: VectordUnstableLeader
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The cluster elected 5 leaders within 15 minutes'
              runbook_url: docs/operations/runbook.md#vectordunstableleader
  - name: VectordReplicasDiffer (the nodes of shard 3 differed in minute 8, those of shard 7 never)
    interval: 1m
    input_series:
      - {series: 'vectord_raft_differed_timestamp_seconds{instance="n1", shard="3"}', values: '0x7 480x10'}
      - {series: 'vectord_raft_differed_timestamp_seconds{instance="n1", shard="7"}', values: '0x18'}
    alert_rule_test:
      - alertname: VectordReplicasDiffer
        eval_time: 12m
        exp_alerts:
          - exp_labels: {shard: 3, severity: warning}
            exp_annotations:
              summary: 'The nodes had different data in shard 3 within the last 10 minutes'
              runbook_url: docs/operations/runbook.md#vectordreplicasdiffer
  - name: VectordCopiesMissing (the cluster lacks a copy only during a restart, and team blue has no leader)
    interval: 1m
    input_series:
      - {series: 'vectord_group_current_copies{instance="n1", group="the cluster"}', values: '3x7 2x3'}
      - {series: 'vectord_group_wanted_copies{instance="n1", group="the cluster"}', values: '3x12'}
      - {series: 'vectord_group_current_copies{instance="n1", group="team red"}', values: '2x12'}
      - {series: 'vectord_group_wanted_copies{instance="n1", group="team red"}', values: '3x12'}
      - {series: 'vectord_group_current_copies{instance="n1", group="team blue"}', values: '0x12'}
      - {series: 'vectord_group_wanted_copies{instance="n1", group="team blue"}', values: '3x12'}
    alert_rule_test:
      - alertname: VectordCopiesMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {group: team red, severity: warning}
            exp_annotations:
              summary: 'Only 2 copies of team red are current'
              runbook_url: docs/operations/runbook.md#vectordcopiesmissing
  - name: VectordLinkBroken (the link of n2 breaks only for a moment)
    interval: 1m
    input_series:
      - {series: 'vectord_cluster_broken_links{instance="n1"}', values: '2x12'}
      - {series: 'vectord_cluster_broken_links{instance="n2"}', values: '0x8 1x3'}
    alert_rule_test:
      - alertname: VectordLinkBroken
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: 'n1 reaches 2 other nodes only by a detour'
              runbook_url: docs/operations/runbook.md#vectordlinkbroken
  - name: VectordLogNotTrimmed (a node takes a snapshot after 256 MiB)
    interval: 1m
    input_series:
      - {series: 'vectord_raft_log_bytes{instance="n1"}', values: '8589934592x20'}
      - {series: 'vectord_raft_log_bytes{instance="n2"}', values: '1500000000x20'}
    alert_rule_test:
      - alertname: VectordLogNotTrimmed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: 'The replicated log of n1 has grown to 8GiB, because the node takes no Raft snapshots'
              runbook_url: docs/operations/runbook.md#vectordlognottrimmed
  - name: VectordNodesRefused (n2 refused some an hour ago)
    interval: 1m
    input_series:
      - {series: 'vectord_transport_refused_connections_total{instance="n1", reason="tls"}', values: '0+1x20'}
      - {series: 'vectord_transport_refused_connections_total{instance="n2", reason="tls"}', values: '9x20'}
    alert_rule_test:
      - alertname: VectordNodesRefused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: n1, reason: tls, severity: warning}
            exp_annotations:
              summary: 'n1 refused 10 connections of other nodes within 10 minutes (tls)'
              runbook_url: docs/operations/runbook.md#vectordnodesrefused
  - name: VectordLedgerStalled (n1 lacks a quorum, n2 just has one, and the writes of n3 wait)
    interval: 1m
    input_series:
      - {series: 'vectord_ledger_member_alive{instance="n1", member="0"}', values: '1x5'}
      - {series: 'vectord_ledger_member_alive{instance="n1", member="1"}', values: '1x5'}
      - {series: 'vectord_ledger_member_alive{instance="n1", member="2"}', values: '0x5'}
      - {series: 'vectord_ledger_member_alive{instance="n1", member="3"}', values: '0x5'}
      - {series: 'vectord_ledger_member_alive{instance="n2", member="0"}', values: '1x5'}
      - {series: 'vectord_ledger_member_alive{instance="n2", member="1"}', values: '1x5'}
      - {series: 'vectord_ledger_member_alive{instance="n2", member="2"}', values: '1x5'}
      - {series: 'vectord_ledger_member_alive{instance="n2", member="3"}', values: '0x5'}
      - {series: 'vectord_ledger_quorum{instance="n1"}', values: '3x5'}
      - {series: 'vectord_ledger_quorum{instance="n2"}', values: '3x5'}
      - {series: 'vectord_ledger_waiting_seconds{instance="n2"}', values: '2x5'}
      - {series: 'vectord_ledger_waiting_seconds{instance="n3"}', values: '0+60x5'}
    alert_rule_test:
      - alertname: VectordLedgerStalled
        eval_time: 3m
        exp_alerts:
          - exp_labels: {instance: n1, severity: critical}
            exp_annotations:
              summary: 'n1 cannot write, because the members of its ledger do not agree'
              runbook_url: docs/operations/runbook.md#vectordledgerstalled
          - exp_labels: {instance: n3, severity: critical}
            exp_annotations:
              summary: 'n3 cannot write, because the members of its ledger do not agree'
              runbook_url: docs/operations/runbook.md#vectordledgerstalled
  - name: VectordLedgerMemberAbsent (member 2 only restarts)
    interval: 1m
    input_series:
      - {series: 'vectord_ledger_member_alive{instance="n1", member="1"}', values: '0x9'}
      - {series: 'vectord_ledger_member_alive{instance="n1", member="2"}', values: '1x4 0x4'}
    alert_rule_test:
      - alertname: VectordLedgerMemberAbsent
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: n1, member: 1, severity: warning}
            exp_annotations:
              summary: 'n1 does not hear from member 1 of its ledger'
              runbook_url: docs/operations/runbook.md#vectordledgermemberabsent
  - name: VectordLedgerEvidence (member 2 is honest)
    interval: 1m
    input_series:
      - {series: 'vectord_ledger_member_evidence{instance="n1", member="1"}', values: '0 1x2'}
      - {series: 'vectord_ledger_member_evidence{instance="n1", member="2"}', values: '0x3'}
    alert_rule_test:
      - alertname: VectordLedgerEvidence
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: n1, member: 1, severity: warning}
            exp_annotations:
              summary: 'n1 has evidence that member 1 of its ledger has contradicted itself'
              runbook_url: docs/operations/runbook.md#vectordledgerevidence
  - name: VectordCertificateExpires (the certificates of n2 are valid for 30 days)
    interval: 1m
    input_series:
      - {series: 'vectord_transport_certificate_expiry_timestamp_seconds{instance="n1"}', values: '871200x200'}
      - {series: 'vectord_transport_certificate_expiry_timestamp_seconds{instance="n2"}', values: '2592000x200'}
      - {series: 'vectord_tls_certificate_expiry_timestamp_seconds{instance="n1"}', values: '180000x200'}
      - {series: 'vectord_tls_certificate_expiry_timestamp_seconds{instance="n2"}', values: '2592000x200'}
    alert_rule_test:
      - alertname: VectordCertificateExpires
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning, used_for: nodes}
            exp_annotations:
              summary: 'The certificate of n1 for other nodes expires in 10d 0h 0m 0s'
              runbook_url: docs/operations/runbook.md#vectordcertificateexpires
          - exp_labels: {instance: n1, severity: warning, used_for: clients}
            exp_annotations:
              summary: 'The certificate of n1 for clients expires in 2d 0h 0m 0s'
              runbook_url: docs/operations/runbook.md#vectordcertificateexpires
  - name: VectordWritesRefused (there was always enough disk)
    interval: 1m
    input_series:
      - {series: 'vectord_writes_refused_total{instance="n1", reason="memory"}', values: '0+3x5'}
      - {series: 'vectord_writes_refused_total{instance="n1", reason="disk"}', values: '0x5'}
    alert_rule_test:
      - alertname: VectordWritesRefused
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: n1, reason: memory, severity: critical}
            exp_annotations:
              summary: 'n1 refused 15 writes within 5 minutes for lack of memory'
              runbook_url: docs/operations/runbook.md#vectordwritesrefused
  - name: VectordDiskLow (n2 has 11 % left, and the disk of n3 is unknown)
    interval: 1m
    input_series:
      - {series: 'vectord_storage_disk_free_bytes{instance="n1"}', values: '9x20'}
      - {series: 'vectord_storage_disk_capacity_bytes{instance="n1"}', values: '100x20'}
      - {series: 'vectord_storage_disk_free_bytes{instance="n2"}', values: '11x20'}
      - {series: 'vectord_storage_disk_capacity_bytes{instance="n2"}', values: '100x20'}
      - {series: 'vectord_storage_disk_free_bytes{instance="n3"}', values: '0x20'}
      - {series: 'vectord_storage_disk_capacity_bytes{instance="n3"}', values: '0x20'}
    alert_rule_test:
      - alertname: VectordDiskLow
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: '9% of the disk of n1 is free'
              runbook_url: docs/operations/runbook.md#vectorddisklow
  - name: VectordMemoryLow (n2 gives the hot set what it does not need, and n3 has no limit)
    interval: 1m
    input_series:
      - {series: 'vectord_memory_bytes{instance="n1", owner="graph"}', values: '80x20'}
      - {series: 'vectord_memory_bytes{instance="n1", owner="slots"}', values: '10x20'}
      - {series: 'vectord_memory_limit_bytes{instance="n1"}', values: '100x20'}
      - {series: 'vectord_memory_bytes{instance="n2", owner="graph"}', values: '50x20'}
      - {series: 'vectord_memory_bytes{instance="n2", owner="hot_set"}', values: '45x20'}
      - {series: 'vectord_memory_limit_bytes{instance="n2"}', values: '100x20'}
      - {series: 'vectord_memory_bytes{instance="n3", owner="graph"}', values: '90x20'}
      - {series: 'vectord_memory_limit_bytes{instance="n3"}', values: '0x20'}
    alert_rule_test:
      - alertname: VectordMemoryLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: 'n1 uses 90% of its memory limit'
              runbook_url: docs/operations/runbook.md#vectordmemorylow
  - name: VectordDiskErrors (the errors of n2 are from last week)
    interval: 1m
    input_series:
      - {series: 'vectord_storage_background_errors_total{instance="n1"}', values: '0+1x20'}
      - {series: 'vectord_storage_background_errors_total{instance="n2"}', values: '4x20'}
    alert_rule_test:
      - alertname: VectordDiskErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: n1, severity: critical}
            exp_annotations:
              summary: 'n1 failed 15 times within 15 minutes to write tables to its disk'
              runbook_url: docs/operations/runbook.md#vectorddiskerrors
  - name: VectordClockWrong and VectordTimeJumped (n3 is right)
    interval: 1m
    input_series:
      - {series: 'vectord_clock_offset_seconds{instance="n1"}', values: '-120x5'}
      - {series: 'vectord_clock_offset_seconds{instance="n2"}', values: '0x5'}
      - {series: 'vectord_clock_offset_seconds{instance="n3"}', values: '1x5'}
      - {series: 'vectord_log_time_ahead_seconds{instance="n2", shard="7"}', values: '600x5'}
      - {series: 'vectord_log_time_hold_seconds{instance="n2", shard="3"}', values: '1800x5'}
      - {series: 'vectord_log_time_hold_seconds{instance="n3", shard="3"}', values: '0x5'}
    alert_rule_test:
      - alertname: VectordClockWrong
        eval_time: 3m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: 'The clock or a log of n1 is off by 2m 0s'
              runbook_url: docs/operations/runbook.md#vectordclockwrong
          - exp_labels: {instance: n2, severity: warning}
            exp_annotations:
              summary: 'The clock or a log of n2 is off by 10m 0s'
              runbook_url: docs/operations/runbook.md#vectordclockwrong
      - alertname: VectordTimeJumped
        eval_time: 3m
        exp_alerts:
          - exp_labels: {instance: n2, severity: warning}
            exp_annotations:
              summary: 'The time of n2 has jumped, and expired data will be deleted in 30m 0s'
              runbook_url: docs/operations/runbook.md#vectordtimejumped
  - name: VectordSlowWrites (all writes of n2 take at most 0.4 s)
    interval: 1m
    input_series:
      - {series: 'vectord_log_commit_seconds_bucket{instance="n1", le="0.4"}', values: '0+90x30'}
      - {series: 'vectord_log_commit_seconds_bucket{instance="n1", le="0.8"}', values: '0+100x30'}
      - {series: 'vectord_log_commit_seconds_bucket{instance="n1", le="+Inf"}', values: '0+100x30'}
      - {series: 'vectord_log_commit_seconds_bucket{instance="n2", le="0.4"}', values: '0+100x30'}
      - {series: 'vectord_log_commit_seconds_bucket{instance="n2", le="0.8"}', values: '0+100x30'}
      - {series: 'vectord_log_commit_seconds_bucket{instance="n2", le="+Inf"}', values: '0+100x30'}
    alert_rule_test:
      - alertname: VectordSlowWrites
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: '1 % of the writes of n1 take 760ms or longer'
              runbook_url: docs/operations/runbook.md#vectordslowwrites
  - name: VectordOverloaded (a refusal every two seconds is little)
    interval: 1m
    input_series:
      - {series: 'vectord_admission_refused_total{instance="n1", class="heavy"}', values: '0+120x20'}
      - {series: 'vectord_admission_refused_total{instance="n1", class="light"}', values: '0+30x20'}
    alert_rule_test:
      - alertname: VectordOverloaded
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: n1, class: heavy, severity: warning}
            exp_annotations:
              summary: 'n1 refuses 2.0 heavy requests per second with 429'
              runbook_url: docs/operations/runbook.md#vectordoverloaded
  - name: VectordRecallLow (images is within its tolerance, and words has no target)
    interval: 1m
    input_series:
      - {series: 'vectord_recall_ratio{instance="n1", collection="docs", vector=""}', values: '0.9x60'}
      - {series: 'vectord_recall_target_ratio{instance="n1", collection="docs", vector=""}', values: '0.95x60'}
      - {series: 'vectord_recall_ratio{instance="n1", collection="images", vector=""}', values: '0.945x60'}
      - {series: 'vectord_recall_target_ratio{instance="n1", collection="images", vector=""}', values: '0.95x60'}
      - {series: 'vectord_recall_ratio{instance="n1", collection="words", vector=""}', values: '0.5x60'}
    alert_rule_test:
      - alertname: VectordRecallLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: {instance: n1, collection: docs, severity: warning}
            exp_annotations:
              summary: 'Searches of docs find 90% of the nearest points, less than their target'
              runbook_url: docs/operations/runbook.md#vectordrecalllow
  - name: VectordIndexBehind (n2 has worked off a bulk load)
    interval: 1m
    input_series:
      - {series: 'vectord_index_waiting_vectors{instance="n1"}', values: '200000x100'}
      - {series: 'vectord_index_waiting_vectors{instance="n2"}', values: '200000x60 500x40'}
    alert_rule_test:
      - alertname: VectordIndexBehind
        eval_time: 90m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: 'n1 has had at least 200000 vectors outside of its graphs for an hour, which makes searches slow'
              runbook_url: docs/operations/runbook.md#vectordindexbehind
  - name: VectordTasksWait (mails waits for ten minutes; both nodes of a cluster report the same tasks)
    interval: 1m
    input_series:
      - {series: 'vectord_queue_oldest_seconds{instance="n1", queue="reviews", team=""}', values: '1200x20'}
      - {series: 'vectord_queue_oldest_seconds{instance="n2", queue="reviews", team=""}', values: '1200x20'}
      - {series: 'vectord_queue_oldest_seconds{instance="n1", queue="mails", team=""}', values: '600x20'}
    alert_rule_test:
      - alertname: VectordTasksWait
        eval_time: 10m
        exp_alerts:
          - exp_labels: {queue: reviews, severity: warning}
            exp_annotations:
              summary: 'A task in queue reviews has waited for an agent for 20m 0s'
              runbook_url: docs/operations/runbook.md#vectordtaskswait
  - name: VectordTasksFail (the tasks of mails failed earlier)
    interval: 1m
    input_series:
      - {series: 'vectord_queue_dead_letters{instance="n1", queue="reviews", team=""}', values: '0x5 3x15'}
      - {series: 'vectord_queue_dead_letters{instance="n2", queue="reviews", team=""}', values: '0x5 3x15'}
      - {series: 'vectord_queue_dead_letters{instance="n1", queue="mails", team=""}', values: '7x20'}
    alert_rule_test:
      - alertname: VectordTasksFail
        eval_time: 15m
        exp_alerts:
          - exp_labels: {queue: reviews, severity: warning}
            exp_annotations:
              summary: '3 tasks of queue reviews failed for good within 15 minutes'
              runbook_url: docs/operations/runbook.md#vectordtasksfail
  - name: VectordDeadLettersNearLimit (mails has room)
    interval: 1m
    input_series:
      - {series: 'vectord_queue_dead_letters_fill_ratio{instance="n1", queue="reviews", team=""}', values: '0.5x5 0.85x15'}
      - {series: 'vectord_queue_dead_letters_fill_ratio{instance="n1", queue="mails", team=""}', values: '0.7x20'}
    alert_rule_test:
      - alertname: VectordDeadLettersNearLimit
        eval_time: 10m
        exp_alerts:
          - exp_labels: {queue: reviews, severity: warning}
            exp_annotations:
              summary: 'The dead letters of queue reviews take 85% of their limit, beyond which the oldest are dropped'
              runbook_url: docs/operations/runbook.md#vectorddeadlettersnearlimit
  - name: VectordLeasesExpire (a single agent of team b was restarted)
    interval: 1m
    input_series:
      - {series: 'vectord_leases_expired_total{instance="n1", team="a"}', values: '0+1x20'}
      - {series: 'vectord_leases_expired_total{instance="n2", team="a"}', values: '0+1x20'}
      - {series: 'vectord_leases_expired_total{instance="n1", team="b"}', values: '0x10 2x10'}
    alert_rule_test:
      - alertname: VectordLeasesExpire
        eval_time: 15m
        exp_alerts:
          - exp_labels: {team: a, severity: warning}
            exp_annotations:
              summary: '15 leases ended within 15 minutes because agents did not extend them'
              runbook_url: docs/operations/runbook.md#vectordleasesexpire
  - name: VectordFlagRolledBack (ranking has got its next round)
    interval: 1m
    input_series:
      - {series: 'vectord_flag_rolled_back{instance="n1", flag="writer"}', values: '1x20'}
      - {series: 'vectord_flag_rolled_back{instance="n2", flag="writer"}', values: '1x20'}
      - {series: 'vectord_flag_rolled_back{instance="n1", flag="ranking"}', values: '1x10 stale'}
    alert_rule_test:
      - alertname: VectordFlagRolledBack
        eval_time: 12m
        exp_alerts:
          - exp_labels: {flag: writer, severity: warning}
            exp_annotations:
              summary: 'A guard has rolled back the feature flag writer'
              runbook_url: docs/operations/runbook.md#vectordflagrolledback
  - name: VectordWebhookFails (the receiver of mails is slow; n2 does not lead, so it sends nothing)
    interval: 1m
    input_series:
      - {series: 'vectord_webhook_oldest_seconds{instance="n1", queue="reviews"}', values: '0+60x30'}
      - {series: 'vectord_webhook_oldest_seconds{instance="n1", queue="mails"}', values: '40x30'}
    alert_rule_test:
      - alertname: VectordWebhookFails
        eval_time: 20m
        exp_alerts:
          - exp_labels: {queue: reviews, severity: warning}
            exp_annotations:
              summary: 'The webhook of queue reviews has not accepted a message for 20m 0s'
              runbook_url: docs/operations/runbook.md#vectordwebhookfails
