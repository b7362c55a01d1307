# Prometheus of the Compose file: scrapes each node's admin port with a read-only token.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [/etc/prometheus/rules/alerts.yml]
scrape_configs:
  - job_name: noria
    authorization:
      credentials_file: /run/secrets/metrics.token
    static_configs:
      - targets: ["node-1:8082", "node-2:8082", "node-3:8082"]
