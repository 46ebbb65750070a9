global:
  scrape_interval: 15s
rule_files: [../monitoring/alerts.yml]
scrape_configs:
  - job_name: ankusa
    # Every node has the same `instance` label, so keep the address. See docs/operate/monitoring.md#alerts.
    honor_labels: false
    authorization: {credentials_file: /run/secrets/metrics_token}
    static_configs:
      - targets: ["ankusa:4002"]
