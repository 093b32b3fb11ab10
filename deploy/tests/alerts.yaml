# For `promtool test rules`. Each test has series that must fire, and similar ones that must not.
rule_files: [../chart/monitoring/alerts.yaml]
evaluation_interval: 30s
tests:
  - name: WeirNodeDown, but not a restart, or another service
    interval: 30s
    input_series:
      - {series: 'up{job="weir",instance="a"}', values: '0x60'}
      - {series: 'up{job="weir",instance="b"}', values: '1x58 0 0'}
      - {series: 'up{job="weirdo",instance="c"}', values: '0x60'}
    alert_rule_test:
      - alertname: WeirNodeDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "a does not answer"
              runbook: docs/operate/runbook.md#a-node-is-lost

  - name: WeirMemberMissing, though never scraped, but not a restart, or a node that is known to be down
    interval: 30s
    input_series:
      - {series: 'up{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_members_unreachable{job="weir",instance="a"}', values: '1x60'}
      - {series: 'up{job="weir/2",instance="a"}', values: '1x60'}
      - {series: 'weir_members_unreachable{job="weir/2",instance="a"}', values: '0x56 1x3'}
      - {series: 'up{job="weir/3",instance="a"}', values: '1x60'}
      - {series: 'up{job="weir/3",instance="b"}', values: '0x60'}
      - {series: 'weir_members_unreachable{job="weir/3",instance="a"}', values: '1x60'}
    alert_rule_test:
      - alertname: WeirMemberMissing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir}
            exp_annotations:
              summary: "Members that do not answer the others: 1"
              runbook: docs/operate/runbook.md#a-member-does-not-come-up

  - name: WeirNodeStillStarting, but not one that replays its log for five minutes
    interval: 30s
    input_series:
      - {series: 'weir_starting{job="weir",instance="a",step="join"}', values: '1x40'}
      - {series: 'weir_starting{job="weir",instance="b",step="replay"}', values: '_x20 1x10'}
    alert_rule_test:
      - alertname: WeirNodeStillStarting
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: a has not finished starting
              runbook: docs/operate/runbook.md#a-node-does-not-finish-starting

  - name: WeirMemberNotJoined, but not one that takes ten minutes
    interval: 30s
    input_series:
      - {series: 'weir_members{job="weir",instance="a",state="invited"}', values: '1x80'}
      - {series: 'weir_members{job="weir/2",instance="a",state="invited"}', values: '0x59 1x20'}
      - {series: 'weir_members{job="weir/2",instance="a",state="active"}', values: '3x80'}
    alert_rule_test:
      - alertname: WeirMemberNotJoined
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir}
            exp_annotations:
              summary: "Members that were invited and have not joined: 1"
              runbook: docs/operate/runbook.md#a-member-does-not-come-up

  - name: WeirPodPending, but not one that starts, or another service's
    interval: 30s
    input_series:
      - {series: 'kube_pod_status_phase{namespace="n",pod="weir-4",phase="Pending"}', values: '1x60'}
      - {series: 'kube_pod_container_resource_requests{namespace="n",pod="weir-4",container="weir"}', values: '1x60'}
      - {series: 'kube_pod_status_phase{namespace="n",pod="weir-5",phase="Pending"}', values: '1x55 0x4'}
      - {series: 'kube_pod_container_resource_requests{namespace="n",pod="weir-5",container="weir"}', values: '1x60'}
      - {series: 'kube_pod_status_phase{namespace="n",pod="web",phase="Pending"}', values: '1x60'}
      - {series: 'kube_pod_container_resource_requests{namespace="n",pod="web",container="web"}', values: '1x60'}
    alert_rule_test:
      - alertname: WeirPodPending
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: "n", pod: weir-4}
            exp_annotations:
              summary: "The pod n/weir-4 does not start"
              runbook: docs/operate/runbook.md#a-member-does-not-come-up

  - name: WeirMemberNotScraped, but not one that is missing
    interval: 30s
    input_series:
      - {series: 'up{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_members{job="weir",instance="a",state="active"}', values: '3x60'}
      - {series: 'weir_members_unreachable{job="weir",instance="a"}', values: '0x60'}
      - {series: 'up{job="weir/2",instance="a"}', values: '1x60'}
      - {series: 'weir_members{job="weir/2",instance="a",state="active"}', values: '2x60'}
      - {series: 'weir_members_unreachable{job="weir/2",instance="a"}', values: '1x60'}
      - {series: 'up{job="weir/3",instance="a"}', values: '1x60'}
      - {series: 'weir_members{job="weir/3",instance="a",state="active"}', values: '1x60'}
    alert_rule_test:
      - alertname: WeirMemberNotScraped
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir}
            exp_annotations:
              summary: "Members that run and are not scraped: 2"
              runbook: docs/operate/runbook.md#a-member-is-not-scraped

  - name: WeirClusterDown, when its targets vanish and another cluster runs
    interval: 30s
    input_series:
      - {series: 'up{job="weir",instance="a"}', values: '1x50 stale'}
      - {series: 'up{job="weir/2",instance="a"}', values: '1x60'}
    alert_rule_test:
      - alertname: WeirClusterDown
        eval_time: 25m
        exp_alerts: []
      - alertname: WeirClusterDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir}
            exp_annotations:
              summary: "No node answers"
              runbook: docs/operate/runbook.md#the-quorum-is-lost

  - name: WeirClusterDown, when no node was ever scraped
    interval: 30s
    input_series:
      - {series: 'up{job="other"}', values: '1x60'}
    alert_rule_test:
      - alertname: WeirClusterDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No node answers"
              runbook: docs/operate/runbook.md#the-quorum-is-lost

  - name: WeirClusterDown, but not while one node answers
    interval: 30s
    input_series:
      - {series: 'up{job="weir",instance="a"}', values: '0x60'}
      - {series: 'up{job="weir/2",instance="a"}', values: '0x60'}
      - {series: 'up{job="weir/2",instance="b"}', values: '1x60'}
    alert_rule_test:
      - alertname: WeirClusterDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir}
            exp_annotations:
              summary: "No node answers"
              runbook: docs/operate/runbook.md#the-quorum-is-lost

  - name: WeirNoLeader, counts only shards whose leader no node knows
    interval: 30s
    input_series:
      - {series: 'weir_raft_has_leader{job="weir",instance="a",shard="0"}', values: '0x60'}
      - {series: 'weir_raft_has_leader{job="weir",instance="a",shard="1"}', values: '0x60'}
      - {series: 'weir_raft_has_leader{job="weir",instance="b",shard="1"}', values: '1x60'}
    alert_rule_test:
      - alertname: WeirNoLeader
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir}
            exp_annotations:
              summary: "Shards without a leader: 1"
              runbook: docs/operate/runbook.md#the-quorum-is-lost

  - name: WeirCallsFindNoQuorum, but not an election
    interval: 30s
    input_series:
      - {series: 'weir_refused_calls_total{job="weir",instance="a",reason="NO_QUORUM"}', values: '0+9x60'}
      - {series: 'weir_refused_calls_total{job="weir",instance="b",reason="NO_QUORUM"}', values: '0x58 900 900'}
    alert_rule_test:
      - alertname: WeirCallsFindNoQuorum
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: a}
            exp_annotations:
              summary: "a refuses calls for lack of a quorum"
              runbook: docs/operate/runbook.md#the-quorum-is-lost

  - name: WeirUnderReplicated, once for a cluster
    interval: 30s
    input_series:
      - {series: 'weir_shards_under_replicated{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_shards_under_replicated{job="weir",instance="b"}', values: '1x60'}
      - {series: 'weir_shards_under_replicated{job="weir/2"}', values: '0x60'}
    alert_rule_test:
      - alertname: WeirUnderReplicated
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir}
            exp_annotations:
              summary: "Shards that lack a replica: 1"
              runbook: docs/operate/runbook.md#a-node-is-lost

  - name: WeirMovesStuck, but not slow progress
    interval: 30s
    input_series:
      - {series: 'weir_shards_moving{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_shards_moving{job="weir/2"}', values: '9x15 8x15 7x15 6x15'}
    alert_rule_test:
      - alertname: WeirMovesStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir}
            exp_annotations:
              summary: "Shards that do not finish moving: 1"
              runbook: docs/operate/runbook.md#replicas-do-not-finish-moving

  - name: WeirDiskFull, until space is freed
    interval: 30s
    input_series:
      - {series: 'weir_disk_full{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_disk_full{job="weir",instance="b"}', values: '1x59 0'}
    alert_rule_test:
      - alertname: WeirDiskFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: a}
            exp_annotations:
              summary: "The disk of a is full"
              runbook: docs/operate/runbook.md#a-disk-is-full-or-failing

  - name: WeirDiskFilling, but not one that lasts a day
    interval: 30s
    input_series:
      - {series: 'weir_disk_available_bytes{job="weir",instance="a"}', values: '3000-10x60'}
      - {series: 'weir_disk_available_bytes{job="weir",instance="b"}', values: '3000-1x60'}
    alert_rule_test:
      - alertname: WeirDiskFilling
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "The disk of a will be full within four hours"
              runbook: docs/operate/runbook.md#a-disk-is-full-or-failing

  - name: WeirDiskSlow, but not for a moment
    interval: 30s
    input_series:
      - {series: 'weir_disk_slow{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_disk_slow{job="weir",instance="b"}', values: '0x59 1'}
    alert_rule_test:
      - alertname: WeirDiskSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "The disk of a is slow"
              runbook: docs/operate/runbook.md#a-disk-or-a-link-is-slow

  - name: WeirLinkSlow, but not for a moment
    interval: 30s
    input_series:
      - {series: 'weir_links_slow{job="weir",instance="a"}', values: '2x60'}
      - {series: 'weir_links_slow{job="weir",instance="b"}', values: '0x59 1'}
    alert_rule_test:
      - alertname: WeirLinkSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "Slow links of a: 2"
              runbook: docs/operate/runbook.md#a-disk-or-a-link-is-slow

  - name: WeirDataDirectoryLost, but not for a moment
    interval: 30s
    input_series:
      - {series: 'weir_data_directory_lost{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_data_directory_lost{job="weir",instance="b"}', values: '0x59 1'}
    alert_rule_test:
      - alertname: WeirDataDirectoryLost
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: a}
            exp_annotations:
              summary: "The data directory of a is gone"
              runbook: docs/operate/runbook.md#a-data-directory-is-gone

  - name: WeirOverloaded, but not redirects
    interval: 30s
    input_series:
      - {series: 'weir_refused_calls_total{job="weir",instance="a",reason="OVERLOADED"}', values: '0+9x60'}
      - {series: 'weir_refused_calls_total{job="weir",instance="b",reason="NOT_LEADER"}', values: '0+9x60'}
    alert_rule_test:
      - alertname: WeirOverloaded
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "a sheds load"
              runbook: docs/operate/runbook.md#a-node-is-overloaded

  - name: WeirShortOfProcessorTime, but not a follower of such a leader, or after one burst
    interval: 30s
    input_series:
      - {series: 'weir_overload_refusals_total{job="weir",instance="a",kind="ask",cause="processor"}', values: '0+9x60'}
      - {series: 'weir_overload_refusals_total{job="weir",instance="b",kind="ask",cause="leader"}', values: '0+9x60'}
      - {series: 'weir_overload_refusals_total{job="weir",instance="c",kind="ask",cause="processor"}', values: '0x57 900x2'}
    alert_rule_test:
      - alertname: WeirShortOfProcessorTime
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "a refuses asks for lack of processor time; give it more"
              runbook: docs/operate/runbook.md#a-node-is-short-of-processor-time

  - name: WeirConnectionsRefused, but not idle ones
    interval: 30s
    input_series:
      - {series: 'weir_closed_connections_total{job="weir",instance="a",reason="full"}', values: '0+9x60'}
      - {series: 'weir_closed_connections_total{job="weir",instance="b",reason="idle"}', values: '0+9x60'}
    alert_rule_test:
      - alertname: WeirConnectionsRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "a has no room for connections"
              runbook: docs/operate/runbook.md#connections-are-refused

  - name: WeirHistoryFailing, but not after one error
    interval: 30s
    input_series:
      - {series: 'weir_history_store_errors_total{job="weir",instance="a"}', values: '0+3x60'}
      - {series: 'weir_history_store_errors_total{job="weir",instance="b"}', values: '0x57 1x2'}
    alert_rule_test:
      - alertname: WeirHistoryFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "a cannot store its usage history"
              runbook: docs/operate/runbook.md#the-usage-history-is-incomplete

  - name: WeirProviderThrottles, at 2 %, not at 0.5 %
    interval: 30s
    input_series:
      - {series: 'weir_upstream_429_total{job="weir",target="t"}', values: '0+4x60'}
      - {series: 'weir_upstream_429_total{job="weir",target="u"}', values: '0+1x60'}
      - {series: 'weir_admit_decisions_total{job="weir",target="t",outcome="admitted"}', values: '0+200x60'}
      - {series: 'weir_admit_decisions_total{job="weir",target="t",outcome="deferred"}', values: '0+900x60'}
      - {series: 'weir_admit_decisions_total{job="weir",target="u",outcome="admitted"}', values: '0+200x60'}
    alert_rule_test:
      - alertname: WeirProviderThrottles
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "Over 1 % of the calls to t get a 429"
              runbook: docs/operate/runbook.md#a-policy-is-wrong

  - name: WeirTargetStalled, but not a queue that moves
    interval: 30s
    input_series:
      - {series: 'weir_queue_depth{job="weir",target="t"}', values: '5x60'}
      - {series: 'weir_queue_depth{job="weir",target="u"}', values: '500x60'}
      - {series: 'weir_admit_decisions_total{job="weir",target="u",outcome="admitted"}', values: '0+1x60'}
    alert_rule_test:
      - alertname: WeirTargetStalled
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "Calls wait for t, and none is admitted"
              runbook: docs/operate/runbook.md#a-call-waits-too-long

  - name: WeirGrantsLate, at 20 %, not at 5 %
    interval: 30s
    input_series:
      - {series: 'weir_late_grants_total{job="weir",target="t"}', values: '0+20x60'}
      - {series: 'weir_late_grants_total{job="weir",target="u"}', values: '0+5x60'}
      - {series: 'weir_admit_decisions_total{job="weir",target="t",outcome="admitted"}', values: '0+100x60'}
      - {series: 'weir_admit_decisions_total{job="weir",target="u",outcome="admitted"}', values: '0+100x60'}
    alert_rule_test:
      - alertname: WeirGrantsLate
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "Over 10 % of the grants of t come too late"
              runbook: docs/operate/runbook.md#grants-come-too-late

  - name: WeirCertificateExpires, with certificates of an hour only if a renewal is missed
    interval: 30s
    input_series:
      - {series: 'weir_tls_expiry_timestamp_seconds{job="weir",instance="a",file="cert"}', values: '3600x130'}
      - {series: 'weir_tls_renewal_overdue_timestamp_seconds{job="weir",instance="a",file="cert"}', values: '2880x130'}
      - {series: 'weir_tls_expiry_timestamp_seconds{job="weir",instance="b",file="cert"}', values: '3600x79 6000x50'}
      - {series: 'weir_tls_renewal_overdue_timestamp_seconds{job="weir",instance="b",file="cert"}', values: '2880x79 5280x50'}
    alert_rule_test:
      - alertname: WeirCertificateExpires
        eval_time: 39m
        exp_alerts: []
      - alertname: WeirCertificateExpires
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "The certificate of a, or its authority, is overdue for renewal"
              runbook: docs/operate/runbook.md#a-nodes-certificate-expires
      - alertname: WeirCertificateExpired
        eval_time: 59m
        exp_alerts: []
      - alertname: WeirCertificateExpired
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: a}
            exp_annotations:
              summary: "The certificate of a has expired"
              runbook: docs/operate/runbook.md#a-nodes-certificate-expires

  - name: WeirCertificateExpires, for the node's authority, not for a retired one
    interval: 30s
    input_series:
      - {series: 'weir_tls_renewal_overdue_timestamp_seconds{job="weir",instance="a",file="cert"}', values: '9000000x60'}
      - {series: 'weir_tls_renewal_overdue_timestamp_seconds{job="weir",instance="a",file="ca"}', values: '600x60'}
      - {series: 'weir_tls_renewal_overdue_timestamp_seconds{job="weir",instance="b",file="ca"}', values: '9000000x60'}
      - {series: 'weir_tls_expiry_timestamp_seconds{job="weir",instance="b",file="ca"}', values: '600x60'}
    alert_rule_test:
      - alertname: WeirCertificateExpires
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "The certificate of a, or its authority, is overdue for renewal"
              runbook: docs/operate/runbook.md#a-nodes-certificate-expires
      - alertname: WeirCertificateExpired
        eval_time: 30m
        exp_alerts: []

  - name: WeirCertificateExpires, on an older node in 13 days, not in 15
    interval: 30s
    input_series:
      - {series: 'weir_tls_expiry_timestamp_seconds{job="weir",instance="a",file="ca"}', values: '1123200x60'}
      - {series: 'weir_tls_expiry_timestamp_seconds{job="weir",instance="b",file="cert"}', values: '1296000x60'}
    alert_rule_test:
      - alertname: WeirCertificateExpires
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "The certificate of a, or its authority, is overdue for renewal"
              runbook: docs/operate/runbook.md#a-nodes-certificate-expires

  - name: WeirClientCertificateExpired, from the first refusal until ten minutes after the last
    interval: 30s
    input_series:
      - {series: 'weir_tls_refused_calls_total{job="weir",port="client",reason="expired"}', values: '0x55 1x30'}
      - {series: 'weir_tls_refused_calls_total{job="weir/2",port="client",reason="untrusted"}', values: '0+9x86'}
      - {series: 'weir_tls_refused_calls_total{job="weir/2",port="peer",reason="expired"}', values: '0+9x86'}
    alert_rule_test:
      - alertname: WeirClientCertificateExpired
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir}
            exp_annotations:
              summary: "Calls are refused because a client's certificate has expired"
              runbook: docs/operate/runbook.md#a-workers-certificate-expires
      - alertname: WeirClientCertificateExpired
        eval_time: 40m
        exp_alerts: []

  - name: WeirCallsFailTls, but not one mistake
    interval: 30s
    input_series:
      - {series: 'weir_tls_refused_calls_total{job="weir",port="peer",reason="untrusted"}', values: '0+1x60'}
      - {series: 'weir_tls_refused_calls_total{job="weir",port="client",reason="plain"}', values: '0x57 1x2'}
    alert_rule_test:
      - alertname: WeirCallsFailTls
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, port: peer, reason: untrusted}
            exp_annotations:
              summary: "Calls to the peer port keep being refused as untrusted"
              runbook: docs/operate/tls.md#refusals

  - name: WeirCertificateNotLoaded, but not while files are being replaced
    interval: 30s
    input_series:
      - {series: 'weir_tls_reload_failing{job="weir",instance="a"}', values: '1x60'}
      - {series: 'weir_tls_reload_failing{job="weir",instance="b"}', values: '0x59 1'}
    alert_rule_test:
      - alertname: WeirCertificateNotLoaded
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, instance: a}
            exp_annotations:
              summary: "a cannot load its new TLS files"
              runbook: docs/operate/tls.md#renewal

  - name: WeirCallsDenied, but not one mistake
    interval: 30s
    input_series:
      - {series: 'weir_refused_calls_total{job="weir",reason="FORBIDDEN"}', values: '0+1x60'}
      - {series: 'weir_refused_calls_total{job="weir/2",reason="FORBIDDEN"}', values: '0x57 1x2'}
    alert_rule_test:
      - alertname: WeirCallsDenied
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir}
            exp_annotations:
              summary: "Calls keep being denied"
              runbook: docs/operate/runbook.md#calls-are-denied

  - name: WeirRegionCutOff, but not an election
    interval: 30s
    input_series:
      - {series: 'weir_branch_cut_off_targets{job="weir",instance="a"}', values: '3x60'}
      - {series: 'weir_branch_cut_off_targets{job="weir",instance="b"}', values: '0x59 3'}
    alert_rule_test:
      - alertname: WeirRegionCutOff
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, instance: a}
            exp_annotations:
              summary: "a cannot reach the home of its targets"
              runbook: docs/operate/runbook.md#a-region-is-cut-off

  - name: WeirBranchSilent, but not a restart
    interval: 30s
    input_series:
      - {series: 'weir_silent_loans{job="weir",target="t"}', values: '1x60'}
      - {series: 'weir_silent_loans{job="weir",target="u"}', values: '0x59 1'}
    alert_rule_test:
      - alertname: WeirBranchSilent
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "A branch of t holds a block and is not heard"
              runbook: docs/operate/runbook.md#a-region-is-cut-off

  - name: WeirLedgerFilling, but not while there is room
    interval: 30s
    input_series:
      - {series: 'weir_ledger_rows{job="weir",target="t"}', values: '80001x60'}
      - {series: 'weir_ledger_rows{job="weir",target="u"}', values: '80000x60'}
    alert_rule_test:
      - alertname: WeirLedgerFilling
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "The ledger of t has over 80 % of its rows"
              runbook: docs/operate/runbook.md#a-ledger-is-full

  - name: WeirLedgerOverflows, but not after a take
    interval: 30s
    input_series:
      - {series: 'weir_ledger_overflow_calls{job="weir",target="t"}', values: '0x50 1x10'}
      - {series: 'weir_ledger_overflow_calls{job="weir",target="u"}', values: '9x50 0x10'}
    alert_rule_test:
      - alertname: WeirLedgerOverflows
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: weir, target: t}
            exp_annotations:
              summary: "Calls to t are booked without their tenants"
              runbook: docs/operate/runbook.md#a-ledger-is-full

  - name: WeirBillsEstimated, but not for batches or a few calls
    interval: 1m
    input_series:
      - {series: 'weir_admit_decisions_total{job="weir",target="t",outcome="admitted"}', values: '0+100x70'}
      - {series: 'weir_admit_decisions_total{job="weir",target="u",outcome="admitted"}', values: '0+100x70'}
      - {series: 'weir_estimated_calls_total{job="weir",target="t",cause="no_usage"}', values: '0+20x70'}
      - {series: 'weir_estimated_calls_total{job="weir",target="u",cause="no_usage"}', values: '0+5x70'}
      - {series: 'weir_estimated_calls_total{job="weir",target="u",cause="background"}', values: '0+90x70'}
    alert_rule_test:
      - alertname: WeirBillsEstimated
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "Over 10 % of the calls to t are billed at estimates"
              runbook: docs/operate/runbook.md#calls-are-billed-at-estimates

  - name: WeirOpenBookingsFilling, but not while there is room
    interval: 30s
    input_series:
      - {series: 'weir_open_bookings{job="weir",target="t"}', values: '80001x60'}
      - {series: 'weir_open_bookings{job="weir",target="u"}', values: '80000x60'}
    alert_rule_test:
      - alertname: WeirOpenBookingsFilling
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "t has over 80 % of the open bookings that it can have"
              runbook: docs/operate/runbook.md#calls-are-billed-at-estimates

  - name: WeirAccountsFilling, but not a short peak
    interval: 30s
    input_series:
      - {series: 'weir_accounts{job="weir",target="t"}', values: '840000x60'}
      - {series: 'weir_accounts{job="weir",target="u"}', values: '1000x57 900000x2'}
    alert_rule_test:
      - alertname: WeirAccountsFilling
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "t has over 80 % of the accounts that it can have"
              runbook: docs/operate/runbook.md#a-target-has-too-many-accounts

  - name: WeirTermsFilling, but not while there is room
    interval: 30s
    input_series:
      - {series: 'weir_tenants_with_terms{job="weir",target="t"}', values: '200001x60'}
      - {series: 'weir_tenants_with_terms{job="weir",target="u"}', values: '100000x60'}
    alert_rule_test:
      - alertname: WeirTermsFilling
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: weir, target: t}
            exp_annotations:
              summary: "t has terms for over 80 % of the tenants that can have them"
              runbook: docs/operate/runbook.md#a-target-has-too-many-accounts
