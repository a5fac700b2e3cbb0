# For docker/compose.yaml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  # The name of the job is that of the service: alerts put it into commands.
  - job_name: orders
    static_configs:
      - targets: ["node1:5100", "node2:5100", "node3:5100", "worker1:5100"]
