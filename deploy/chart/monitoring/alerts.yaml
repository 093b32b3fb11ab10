# Prometheus alerts. Scrape each cluster at least every 30 s, as a job named "weir" or "weir/ANYTHING".
# critical: callers are affected, or soon will be. warning: look at it today.
groups:
  - name: weir
    rules:
      - alert: WeirNodeDown
        expr: up{job=~"weir(/.+)?"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: deploy/runbook.md#a-node-is-lost

      - alert: WeirClusterDown
        expr: max by (job) (up{job=~"weir(/.+)?"}) == 0 or absent(up{job=~"weir(/.+)?"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node answers"
          runbook: deploy/runbook.md#the-quorum-is-lost

      - alert: WeirNoLeader
        expr: count by (job) (max by (job, shard) (weir_raft_has_leader) == 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Shards without a leader: {{ $value }}"
          runbook: deploy/runbook.md#the-quorum-is-lost

      - alert: WeirCallsFindNoQuorum
        expr: sum by (job, instance) (rate(weir_refused_calls_total{reason="NO_QUORUM"}[1m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses calls for lack of a quorum"
          runbook: deploy/runbook.md#the-quorum-is-lost

      - alert: WeirUnderReplicated
        expr: max by (job) (weir_shards_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Shards that lack a replica: {{ $value }}"
          runbook: deploy/runbook.md#a-node-is-lost

      - alert: WeirMovesStuck
        expr: max by (job) (weir_shards_moving > 0 and changes(weir_shards_moving[10m]) == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Shards that do not finish moving: {{ $value }}"
          runbook: deploy/runbook.md#replicas-do-not-finish-moving

      - alert: WeirDiskFull
        expr: weir_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          runbook: deploy/runbook.md#a-disk-is-full-or-failing

      - alert: WeirDiskFilling
        expr: predict_linear(weir_disk_available_bytes[1h], 4 * 3600) < 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours"
          runbook: deploy/runbook.md#a-disk-is-full-or-failing

      - alert: WeirOverloaded
        expr: sum by (job, instance) (rate(weir_refused_calls_total{reason="OVERLOADED"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sheds load"
          runbook: deploy/runbook.md#a-node-is-overloaded

      - alert: WeirConnectionsRefused
        expr: sum by (job, instance) (rate(weir_closed_connections_total{reason="full"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no room for connections"
          runbook: deploy/runbook.md#connections-are-refused

      - alert: WeirHistoryFailing
        expr: rate(weir_history_store_errors_total[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store its usage history"
          runbook: deploy/runbook.md#the-usage-history-is-incomplete

      - alert: WeirProviderThrottles
        expr: |
          sum by (job, target) (rate(weir_upstream_429_total[5m]))
          > 0.01 * sum by (job, target) (rate(weir_admit_decisions_total{outcome="admitted"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 1 % of the calls to {{ $labels.target }} get a 429"
          runbook: deploy/runbook.md#a-policy-is-wrong

      - alert: WeirTargetStalled
        expr: |
          sum by (job, target) (weir_queue_depth) > 0
          unless sum by (job, target) (rate(weir_admit_decisions_total{outcome="admitted"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls wait for {{ $labels.target }}, and none is admitted"
          runbook: deploy/runbook.md#a-call-waits-too-long

      - alert: WeirGrantsLate
        expr: |
          sum by (job, target) (rate(weir_late_grants_total[5m]))
          > 0.1 * sum by (job, target) (rate(weir_admit_decisions_total{outcome="admitted"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 10 % of the grants of {{ $labels.target }} come too late"
          runbook: deploy/runbook.md#grants-come-too-late

      - alert: WeirCertificateExpires
        expr: min by (job, instance) (weir_tls_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days"
          runbook: deploy/tls.md#renewal

      - alert: WeirCertificateNotLoaded
        expr: weir_tls_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its new TLS files"
          runbook: deploy/tls.md#renewal

      - alert: WeirCallsDenied
        expr: sum by (job) (rate(weir_refused_calls_total{reason=~"UNAUTHENTICATED|FORBIDDEN"}[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls keep being denied"
          runbook: deploy/runbook.md#calls-are-denied

      - alert: WeirRegionCutOff
        expr: weir_branch_cut_off_targets > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the home of its targets"
          runbook: deploy/runbook.md#a-region-is-cut-off

      - alert: WeirBranchSilent
        expr: max by (job, target) (weir_silent_loans) > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "A branch of {{ $labels.target }} holds a block and is not heard"
          runbook: deploy/runbook.md#a-region-is-cut-off
