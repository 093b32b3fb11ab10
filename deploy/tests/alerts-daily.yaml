# Like alerts.yaml, for alerts that wait a day. Evaluating every 30 s would make that slow.
rule_files: [../chart/monitoring/alerts.yaml]
evaluation_interval: 20m
tests:
  - name: WeirClientCertificateExpires, but not for the last hours of a short-lived one
    interval: 4m
    input_series:
      - {series: 'weir_tls_overdue_clients{job="weir",instance="a"}', values: '2x375'}
      - {series: 'weir_tls_overdue_clients{job="weir/2",instance="a"}', values: '0x300 1x74'}
    alert_rule_test:
      - alertname: WeirClientCertificateExpires
        eval_time: 25h
        exp_alerts:
          - exp_labels: {severity: warning, job: weir}
            exp_annotations:
              summary: "Clients whose certificates are overdue for renewal: 2"
              runbook: docs/operate/runbook.md#a-workers-certificate-expires
