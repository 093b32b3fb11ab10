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
          runbook: docs/operate/runbook.md#a-node-is-lost

      # A pod without an address is no target of Prometheus, so `up` says nothing about it. The other nodes do.
      - alert: WeirMemberMissing
        expr: |
          max by (job) (weir_members_unreachable) > 0
          unless max by (job) (weir_members_unreachable) <= sum by (job) (1 - up{job=~"weir(/.+)?"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Members that do not answer the others: {{ $value }}"
          runbook: docs/operate/runbook.md#a-member-does-not-come-up

      # Such a node answers scrapes, so WeirNodeDown is silent.
      - alert: WeirNodeStillStarting
        expr: max by (job, instance) (weir_starting) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not finished starting"
          runbook: docs/operate/runbook.md#a-node-does-not-finish-starting

      - alert: WeirMemberNotJoined
        expr: min by (job) (weir_members{state="invited"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Members that were invited and have not joined: {{ $value }}"
          runbook: docs/operate/runbook.md#a-member-does-not-come-up

      # For a pod that no node knows of yet. It needs kube-state-metrics, which names the containers of a pod that is
      # not scheduled only by their requests.
      - alert: WeirPodPending
        expr: |
          max by (namespace, pod) (kube_pod_status_phase{phase="Pending"}) == 1
          and on (namespace, pod)
          (kube_pod_container_resource_requests{container="weir"} or kube_pod_container_info{container="weir"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The pod {{ $labels.namespace }}/{{ $labels.pod }} does not start"
          runbook: docs/operate/runbook.md#a-member-does-not-come-up

      - alert: WeirMemberNotScraped
        expr: |
          min by (job) (weir_members{state="active"}) - count by (job) (up{job=~"weir(/.+)?"}) > 0
          unless max by (job) (weir_members_unreachable) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Members that run and are not scraped: {{ $value }}"
          runbook: docs/operate/runbook.md#a-member-is-not-scraped

      # A cluster whose targets have all vanished is remembered for an hour.
      - alert: WeirClusterDown
        expr: |
          max by (job) (max_over_time(up{job=~"weir(/.+)?"}[1h])) unless max by (job) (up{job=~"weir(/.+)?"}) == 1
          or absent_over_time(up{job=~"weir(/.+)?"}[1h])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node answers"
          runbook: docs/operate/runbook.md#the-quorum-is-lost

      - alert: WeirNoLeader
        expr: count by (job) (max by (job, shard) (weir_raft_has_leader) == 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Shards without a leader: {{ $value }}"
          runbook: docs/operate/runbook.md#the-quorum-is-lost

      - alert: WeirCallsFindNoQuorum
        expr: sum by (job, instance) (rate(weir_refused_calls_total{reason="NO_QUORUM"}[1m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses calls for lack of a quorum"
          runbook: docs/operate/runbook.md#the-quorum-is-lost

      - alert: WeirUnderReplicated
        expr: max by (job) (weir_shards_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Shards that lack a replica: {{ $value }}"
          runbook: docs/operate/runbook.md#a-node-is-lost

      - alert: WeirMovesStuck
        expr: max by (job) (weir_shards_moving > 0 and changes(weir_shards_moving[10m]) == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Shards that do not finish moving: {{ $value }}"
          runbook: docs/operate/runbook.md#replicas-do-not-finish-moving

      - alert: WeirDiskFull
        expr: weir_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          runbook: docs/operate/runbook.md#a-disk-is-full-or-failing

      - alert: WeirDiskFilling
        expr: predict_linear(weir_disk_available_bytes[1h], 4 * 3600) < 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours"
          runbook: docs/operate/runbook.md#a-disk-is-full-or-failing

      - alert: WeirDiskSlow
        expr: weir_disk_slow == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow"
          runbook: docs/operate/runbook.md#a-disk-or-a-link-is-slow

      - alert: WeirLinkSlow
        expr: weir_links_slow > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Slow links of {{ $labels.instance }}: {{ $value }}"
          runbook: docs/operate/runbook.md#a-disk-or-a-link-is-slow

      - alert: WeirDataDirectoryLost
        expr: weir_data_directory_lost == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The data directory of {{ $labels.instance }} is gone"
          runbook: docs/operate/runbook.md#a-data-directory-is-gone

      - alert: WeirOverloaded
        expr: sum by (job, instance) (rate(weir_refused_calls_total{reason="OVERLOADED"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sheds load"
          runbook: docs/operate/runbook.md#a-node-is-overloaded

      - alert: WeirShortOfProcessorTime
        expr: sum by (job, instance) (rate(weir_overload_refusals_total{cause="processor"}[2m])) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses asks for lack of processor time; give it more"
          runbook: docs/operate/runbook.md#a-node-is-short-of-processor-time

      - alert: WeirConnectionsRefused
        expr: sum by (job, instance) (rate(weir_closed_connections_total{reason="full"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no room for connections"
          runbook: docs/operate/runbook.md#connections-are-refused

      - alert: WeirHistoryFailing
        expr: rate(weir_history_store_errors_total[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store its usage history"
          runbook: docs/operate/runbook.md#the-usage-history-is-incomplete

      # A target that follows its provider finds unknown limits by a few 429s, so it has the next alert instead.
      - alert: WeirProviderThrottles
        expr: |
          sum by (job, target) (rate(weir_upstream_429_total[5m]))
          > 0.01 * sum by (job, target) (rate(weir_admit_decisions_total{outcome="admitted"}[5m]))
          unless on (job, target) weir_provider_accounts
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 1 % of the calls to {{ $labels.target }} get a 429"
          runbook: docs/operate/runbook.md#a-policy-is-wrong

      # The count keeps it silent where a single 429, or one probe a minute, is a large part of the calls.
      - alert: WeirProviderKeepsThrottling
        expr: |
          sum by (job, target) (increase(weir_upstream_429_total[10m])) > 20
          > 0.05 * sum by (job, target) (increase(weir_admit_decisions_total{outcome="admitted"}[10m]))
          and on (job, target) weir_provider_accounts
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Over 5 % of the calls to {{ $labels.target }} get a 429, although it follows its provider"
          runbook: docs/operate/runbook.md#a-provider-keeps-answering-429

      # Billing holds all models of a provider. The wait outlasts the first probe.
      - alert: WeirProviderUnpaid
        expr: max by (job, target, provider) (weir_provider_held{cause="unpaid"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The billing of {{ $labels.provider }} refuses the calls of {{ $labels.target }}"
          runbook: docs/operate/runbook.md#a-providers-quota-or-credit-is-used-up

      - alert: WeirProviderExhausted
        expr: max by (job, target, provider, model) (weir_provider_held{cause="exhausted"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.target }} has used up a quota of {{ $labels.model }} at {{ $labels.provider }}"
          runbook: docs/operate/runbook.md#a-providers-quota-or-credit-is-used-up

      # The other upstreams take the calls meanwhile. Errors that only some tenants see may be those of their own requests.
      - alert: WeirUpstreamDown
        expr: max by (job, target, provider) (weir_provider_down{scope="all"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The upstream {{ $labels.provider }} of {{ $labels.target }} is down"
          runbook: docs/operate/runbook.md#an-upstream-is-down

      - alert: WeirProviderOverloaded
        expr: min by (job, target, provider, model) (weir_provider_backoff_ratio) <= 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.target }} calls {{ $labels.model }} at {{ $labels.provider }} at half its pace or less"
          runbook: docs/operate/runbook.md#a-provider-is-overloaded

      - alert: WeirReporterOutvoted
        expr: max by (job, target, provider, model) (weir_provider_outvoted_seconds) >= 600
        labels: {severity: warning}
        annotations:
          summary: "A worker of {{ $labels.target }} disagrees with the others about {{ $labels.model }} at {{ $labels.provider }}"
          runbook: docs/operate/runbook.md#a-reporter-is-outvoted

      - alert: WeirProviderAccountsFilling
        expr: max by (job, target) (weir_provider_accounts) > 0.8 * 128
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.target }} follows over 80 % of the models that it can"
          runbook: docs/operate/runbook.md#a-target-follows-too-many-models

      - alert: WeirTargetStalled
        expr: |
          sum by (job, target) (weir_queue_depth) > 0
          unless sum by (job, target) (rate(weir_admit_decisions_total{outcome="admitted"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls wait for {{ $labels.target }}, and none is admitted"
          runbook: docs/operate/runbook.md#a-call-waits-too-long

      - alert: WeirGrantsLate
        expr: |
          sum by (job, target) (rate(weir_late_grants_total[5m]))
          > 0.1 * sum by (job, target) (rate(weir_admit_decisions_total{outcome="admitted"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 10 % of the grants of {{ $labels.target }} come too late"
          runbook: docs/operate/runbook.md#grants-come-too-late

      # Calls in the overflow row cannot be billed to anybody, so the first alert comes while there is room.
      - alert: WeirLedgerFilling
        expr: max by (job, target) (weir_ledger_rows) > 0.8 * 100000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The ledger of {{ $labels.target }} has over 80 % of its rows"
          runbook: docs/operate/runbook.md#a-ledger-is-full

      - alert: WeirLedgerOverflows
        expr: max by (job, target) (weir_ledger_overflow_calls) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Calls to {{ $labels.target }} are booked without their tenants"
          runbook: docs/operate/runbook.md#a-ledger-is-full

      # Calls that still run or have started a batch are corrected later, and some streams are always stopped.
      - alert: WeirBillsEstimated
        expr: |
          sum by (job, target) (rate(weir_estimated_calls_total{cause!~"running|background|partial"}[30m]))
          > 0.1 * sum by (job, target) (rate(weir_admit_decisions_total{outcome="admitted"}[30m]))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Over 10 % of the calls to {{ $labels.target }} are billed at estimates"
          runbook: docs/operate/runbook.md#calls-are-billed-at-estimates

      # At the bound, the oldest estimates become final.
      - alert: WeirOpenBookingsFilling
        expr: max by (job, target) (weir_open_bookings) > 0.8 * 100000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.target }} has over 80 % of the open bookings that it can have"
          runbook: docs/operate/runbook.md#calls-are-billed-at-estimates

      - alert: WeirAccountsFilling
        expr: max by (job, target) (weir_accounts) > 0.8 * 1048576
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.target }} has over 80 % of the accounts that it can have"
          runbook: docs/operate/runbook.md#a-target-has-too-many-accounts

      - alert: WeirTermsFilling
        expr: max by (job, target) (weir_tenants_with_terms) > 0.8 * 250000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.target }} has terms for over 80 % of the tenants that can have them"
          runbook: docs/operate/runbook.md#a-target-has-too-many-accounts

      # A node says when a renewal is overdue, by the certificate's lifetime. The second part is for older nodes.
      - alert: WeirCertificateExpires
        expr: |
          min by (job, instance) (weir_tls_renewal_overdue_timestamp_seconds) < time()
          or (
            min by (job, instance) (weir_tls_expiry_timestamp_seconds) - time() < 14 * 86400
            unless on (job, instance) weir_tls_renewal_overdue_timestamp_seconds
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }}, or its authority, is overdue for renewal"
          runbook: docs/operate/runbook.md#a-nodes-certificate-expires

      - alert: WeirCertificateExpired
        expr: min by (job, instance) (weir_tls_expiry_timestamp_seconds{file="cert"}) < time()
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} has expired"
          runbook: docs/operate/runbook.md#a-nodes-certificate-expires

      # Other clients than Weir's keep a connection after a renewal, so a shorter wait would fire with every short-lived
      # certificate.
      - alert: WeirClientCertificateExpires
        expr: max by (job) (weir_tls_overdue_clients) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "Clients whose certificates are overdue for renewal: {{ $value }}"
          runbook: docs/operate/runbook.md#a-workers-certificate-expires

      # One refusal is enough: a worker may crash on it, or call only now and then.
      - alert: WeirClientCertificateExpired
        expr: sum by (job) (increase(weir_tls_refused_calls_total{port="client",reason="expired"}[10m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Calls are refused because a client's certificate has expired"
          runbook: docs/operate/runbook.md#a-workers-certificate-expires

      # These calls are refused before they are read, so WeirCallsDenied does not count them.
      - alert: WeirCallsFailTls
        expr: sum by (job, port, reason) (rate(weir_tls_refused_calls_total{reason!="expired"}[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls to the {{ $labels.port }} port keep being refused as {{ $labels.reason }}"
          runbook: docs/operate/tls.md#refusals

      - alert: WeirCertificateNotLoaded
        expr: weir_tls_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its new TLS files"
          runbook: docs/operate/tls.md#renewal

      - alert: WeirCallsDenied
        expr: sum by (job) (rate(weir_refused_calls_total{reason=~"UNAUTHENTICATED|FORBIDDEN"}[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls keep being denied"
          runbook: docs/operate/runbook.md#calls-are-denied

      # Longer than the longest wait between two attempts. The sum outlasts a change of the leader.
      - alert: WeirNoticesDue
        expr: sum by (job) (weir_notices_due) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Notices that are not delivered to the webhook: {{ $value }}"
          runbook: docs/operate/runbook.md#notices-are-not-delivered

      - alert: WeirRegionCutOff
        expr: weir_branch_cut_off_targets > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the home of its targets"
          runbook: docs/operate/runbook.md#a-region-is-cut-off

      - alert: WeirBranchSilent
        expr: max by (job, target) (weir_silent_loans) > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "A branch of {{ $labels.target }} holds a block and is not heard"
          runbook: docs/operate/runbook.md#a-region-is-cut-off

  # Scrape the gateways of each cluster as a job named "weir-gateway" or "weir-gateway/ANYTHING". In the nodes' job, they
  # would count as nodes.
  - name: weir-gateway
    rules:
      - alert: WeirGatewayDown
        expr: up{job=~"weir-gateway(/.+)?"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} does not answer"
          runbook: docs/operate/runbook.md#a-gateway-is-down-or-not-ready

      # A gateway that drains is not ready either, by default for ten minutes at most.
      - alert: WeirGatewayNotReady
        expr: weir_gateway_ready == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} is not ready"
          runbook: docs/operate/runbook.md#a-gateway-is-down-or-not-ready

      # Gateways are optional, so a job that has had no target for an hour is forgotten.
      - alert: WeirNoGatewayReady
        expr: |
          max by (job) (max_over_time(up{job=~"weir-gateway(/.+)?"}[1h]))
          unless max by (job) (weir_gateway_ready) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No gateway is ready"
          runbook: docs/operate/runbook.md#a-gateway-is-down-or-not-ready

      - alert: WeirGatewaySheds
        expr: rate(weir_gateway_shed_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} sheds load"
          runbook: docs/operate/runbook.md#a-gateway-sheds-load

      - alert: WeirGatewayBodiesFilling
        expr: avg_over_time(weir_gateway_body_bytes[2m]) > 0.8 * weir_gateway_body_bytes_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} holds over 80 % of the bodies that it can"
          runbook: docs/operate/runbook.md#a-gateway-holds-too-many-bodies

      # With `unless`, it also fires for an upstream that has never answered.
      - alert: WeirGatewayUpstreamUnreachable
        expr: |
          sum by (job, upstream) (rate(weir_gateway_upstream_failures_total{kind!~"key|error"}[2m])) > 0
          unless sum by (job, upstream) (rate(weir_gateway_upstream_failures_total{kind!~"key|error"}[2m]))
          < 0.05 * sum by (job, upstream) (rate(weir_gateway_upstream_seconds_count[2m]))
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The upstream {{ $labels.upstream }} cannot be reached, or does not answer"
          runbook: docs/operate/runbook.md#an-upstream-is-unreachable

      # One refusal is enough, since calls may be rare.
      - alert: WeirGatewayKeyRefused
        expr: sum by (job, upstream) (increase(weir_gateway_upstream_failures_total{kind="key"}[10m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The upstream {{ $labels.upstream }} refuses the gateway's key"
          runbook: docs/operate/runbook.md#a-provider-refuses-the-gateways-key

      - alert: WeirGatewayUngated
        expr: sum by (job) (increase(weir_gateway_ungated_calls_total[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Gateways send calls that the cluster has not admitted"
          runbook: docs/operate/runbook.md#a-gateway-sends-ungated-calls

      - alert: WeirGatewayLosesReleases
        expr: sum by (job) (increase(weir_gateway_lost_releases_total[10m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Gateways could not tell the cluster what some calls have used"
          runbook: docs/operate/runbook.md#a-gateway-loses-releases

      - alert: WeirGatewayReloadFailed
        expr: weir_gateway_config_reload_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} cannot load its new configuration"
          runbook: docs/operate/runbook.md#a-gateways-reload-has-failed

      # Callers stop streams all the time. The count keeps it silent where one stream is a large part of the calls.
      - alert: WeirGatewayStreamsBreak
        expr: |
          sum by (job) (increase(weir_gateway_broken_streams_total{by!="caller"}[10m])) > 10
          > 0.05 * sum by (job) (increase(weir_gateway_upstream_seconds_count[10m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 5 % of the answers break off, although their callers have not left"
          runbook: docs/operate/runbook.md#streams-break
