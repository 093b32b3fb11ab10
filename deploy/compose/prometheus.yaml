global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: weir
    static_configs:
      - targets: ["node1:7402", "node2:7402", "node3:7402"]
