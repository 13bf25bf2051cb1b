# Alerts for servers that Prometheus scrapes as the job "vectord". docs/operations/runbook.md has an entry for
# each of them. Give all nodes of a cluster the same labels, except for instance and pod.
# Put the address at which you keep the docs before each runbook_url.
#
# critical: users notice it now. warning: look at it during the day.
groups:
  - name: vectord
    rules:
      # Does it run?
      - alert: VectordDown
        expr: max without (instance, pod) (up{job="vectord"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'No server of {{ $labels.job }} answers'
          runbook_url: docs/operations/runbook.md#vectorddown
      - alert: VectordNodeDown
        expr: up{job="vectord"} == 0 and ignoring (instance, pod) max without (instance, pod) (up{job="vectord"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} does not answer, but other nodes do'
          runbook_url: docs/operations/runbook.md#vectordnodedown
      - alert: VectordInternalErrors
        # A counter has no increase when it appears, so the second line finds the first errors.
        expr: >-
          sum without (route, method) (increase(vectord_http_requests_total{code="500"}[10m])) > 0
          or sum without (route, method) (vectord_http_requests_total{code="500"} unless vectord_http_requests_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} answered {{ $value | printf "%.0f" }} requests with 500 within 10 minutes'
          runbook_url: docs/operations/runbook.md#vectordinternalerrors

      # Do the nodes of a cluster agree?
      - alert: VectordNoLeader
        expr: max without (instance, pod) (vectord_group_current_copies) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: 'Writes fail, because {{ $labels.group }} has no leader'
          runbook_url: docs/operations/runbook.md#vectordnoleader
      - alert: VectordTwoLeaders
        expr: sum without (instance, pod) (vectord_raft_leader) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ if $labels.shard }}Shard {{ $labels.shard }}{{ else }}The cluster{{ end }} has {{ $value }} leaders: some nodes have a cluster of their own'
          runbook_url: docs/operations/runbook.md#vectordtwoleaders
      - alert: VectordUnstableLeader
        expr: sum without (instance, pod) (increase(vectord_raft_elections_won_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: '{{ if $labels.shard }}Shard {{ $labels.shard }}{{ else }}The cluster{{ end }} elected {{ $value | printf "%.0f" }} leaders within 15 minutes'
          runbook_url: docs/operations/runbook.md#vectordunstableleader
      - alert: VectordReplicasDiffer
        expr: time() - max without (instance, pod) (vectord_raft_differed_timestamp_seconds) < 600
        labels: {severity: warning}
        annotations:
          summary: 'The nodes had different data{{ if $labels.shard }} in shard {{ $labels.shard }}{{ end }} within the last 10 minutes'
          runbook_url: docs/operations/runbook.md#vectordreplicasdiffer
      - alert: VectordCopiesMissing
        # The worst view counts. A node that sees no leader reports 0.
        expr: min without (instance, pod) ((vectord_group_current_copies > 0) < vectord_group_wanted_copies)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Only {{ $value }} copies of {{ $labels.group }} are current'
          runbook_url: docs/operations/runbook.md#vectordcopiesmissing
      - alert: VectordLinkBroken
        expr: vectord_cluster_broken_links > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} reaches {{ $value }} other nodes only by a detour'
          runbook_url: docs/operations/runbook.md#vectordlinkbroken
      - alert: VectordLogNotTrimmed
        expr: vectord_raft_log_bytes > 2^32
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The replicated log of {{ $labels.instance }} has grown to {{ $value | humanize1024 }}B, because the node takes no Raft snapshots'
          runbook_url: docs/operations/runbook.md#vectordlognottrimmed
      - alert: VectordNodesRefused
        expr: increase(vectord_transport_refused_connections_total[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} refused {{ $value | printf "%.0f" }} connections of other nodes within 10 minutes ({{ $labels.reason }})'
          runbook_url: docs/operations/runbook.md#vectordnodesrefused

      # Do the members of a ledger agree? Each party only scrapes its own member.
      - alert: VectordLedgerStalled
        expr: sum without (member) (vectord_ledger_member_alive) < vectord_ledger_quorum or vectord_ledger_waiting_seconds > 30
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot write, because the members of its ledger do not agree'
          runbook_url: docs/operations/runbook.md#vectordledgerstalled
      - alert: VectordLedgerMemberAbsent
        expr: vectord_ledger_member_alive == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} does not hear from member {{ $labels.member }} of its ledger'
          runbook_url: docs/operations/runbook.md#vectordledgermemberabsent
      - alert: VectordLedgerEvidence
        expr: vectord_ledger_member_evidence == 1
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has evidence that member {{ $labels.member }} of its ledger has contradicted itself'
          runbook_url: docs/operations/runbook.md#vectordledgerevidence

      # Certificates of nodes, then those for clients.
      - alert: VectordCertificateExpires
        expr: vectord_transport_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning, used_for: nodes}
        annotations:
          summary: 'The certificate of {{ $labels.instance }} for other nodes expires in {{ $value | humanizeDuration }}'
          runbook_url: docs/operations/runbook.md#vectordcertificateexpires
      - alert: VectordCertificateExpires
        expr: vectord_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning, used_for: clients}
        annotations:
          summary: 'The certificate of {{ $labels.instance }} for clients expires in {{ $value | humanizeDuration }}'
          runbook_url: docs/operations/runbook.md#vectordcertificateexpires

      # Is there room for writes?
      - alert: VectordWritesRefused
        expr: increase(vectord_writes_refused_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refused {{ $value | printf "%.0f" }} writes within 5 minutes for lack of {{ $labels.reason }}'
          runbook_url: docs/operations/runbook.md#vectordwritesrefused
      - alert: VectordDiskLow
        expr: vectord_storage_disk_free_bytes / vectord_storage_disk_capacity_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free'
          runbook_url: docs/operations/runbook.md#vectorddisklow
      - alert: VectordMemoryLow
        expr: sum without (owner) (vectord_memory_bytes{owner!="hot_set"}) / (vectord_memory_limit_bytes > 0) > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit'
          runbook_url: docs/operations/runbook.md#vectordmemorylow
      - alert: VectordDiskErrors
        expr: increase(vectord_storage_background_errors_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} failed {{ $value | printf "%.0f" }} times within 15 minutes to write tables to its disk'
          runbook_url: docs/operations/runbook.md#vectorddiskerrors

      # Is it fast, and are searches good?
      - alert: VectordClockWrong
        expr: abs(vectord_clock_offset_seconds) > 10 or max without (shard) (vectord_log_time_ahead_seconds) > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The clock or a log of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}'
          runbook_url: docs/operations/runbook.md#vectordclockwrong
      - alert: VectordTimeJumped
        expr: max without (shard) (vectord_log_time_hold_seconds) > 60
        labels: {severity: warning}
        annotations:
          summary: 'The time of {{ $labels.instance }} has jumped, and expired data will be deleted in {{ $value | humanizeDuration }}'
          runbook_url: docs/operations/runbook.md#vectordtimejumped
      - alert: VectordSlowWrites
        expr: histogram_quantile(0.99, rate(vectord_log_commit_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '1 % of the writes of {{ $labels.instance }} take {{ $value | humanizeDuration }} or longer'
          runbook_url: docs/operations/runbook.md#vectordslowwrites
      - alert: VectordOverloaded
        expr: rate(vectord_admission_refused_total[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} refuses {{ $value | printf "%.1f" }} {{ $labels.class }} requests per second with 429'
          runbook_url: docs/operations/runbook.md#vectordoverloaded
      - alert: VectordRecallLow
        expr: vectord_recall_ratio < vectord_recall_target_ratio - 0.01
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Searches of {{ $labels.collection }} find {{ $value | humanizePercentage }} of the nearest points, less than their target'
          runbook_url: docs/operations/runbook.md#vectordrecalllow
      - alert: VectordIndexBehind
        expr: min_over_time(vectord_index_waiting_vectors[1h]) > 100000
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has had at least {{ $value }} vectors outside of its graphs for an hour, which makes searches slow'
          runbook_url: docs/operations/runbook.md#vectordindexbehind

      # Is the work of agents done?
      - alert: VectordTasksWait
        expr: max without (instance, pod) (vectord_queue_oldest_seconds) > 900
        labels: {severity: warning}
        annotations:
          summary: 'A task in queue {{ $labels.queue }} has waited for an agent for {{ $value | humanizeDuration }}'
          runbook_url: docs/operations/runbook.md#vectordtaskswait
      - alert: VectordTasksFail
        expr: max without (instance, pod) (delta(vectord_queue_dead_letters[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | printf "%.0f" }} tasks of queue {{ $labels.queue }} failed for good within 15 minutes'
          runbook_url: docs/operations/runbook.md#vectordtasksfail
      - alert: VectordDeadLettersNearLimit
        expr: max without (instance, pod) (vectord_queue_dead_letters_fill_ratio) >= 0.8
        labels: {severity: warning}
        annotations:
          summary: 'The dead letters of queue {{ $labels.queue }} take {{ $value | humanizePercentage }} of their limit, beyond which the oldest are dropped'
          runbook_url: docs/operations/runbook.md#vectorddeadlettersnearlimit
      - alert: VectordLeasesExpire
        expr: max without (instance, pod) (increase(vectord_leases_expired_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | printf "%.0f" }} leases ended within 15 minutes because agents did not extend them'
          runbook_url: docs/operations/runbook.md#vectordleasesexpire
      - alert: VectordWebhookFails
        expr: max without (instance, pod) (vectord_webhook_oldest_seconds) > 900
        labels: {severity: warning}
        annotations:
          summary: 'The webhook of queue {{ $labels.queue }} has not accepted a message for {{ $value | humanizeDuration }}'
          runbook_url: docs/operations/runbook.md#vectordwebhookfails

      # Did a change go wrong?
      - alert: VectordFlagRolledBack
        expr: max without (instance, pod) (vectord_flag_rolled_back) > 0
        labels: {severity: warning}
        annotations:
          summary: 'A guard has rolled back the feature flag {{ $labels.flag }}'
          runbook_url: docs/operations/runbook.md#vectordflagrolledback
