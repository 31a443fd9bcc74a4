# Scrapes each node and evaluates alerts.yml. For notifications, add your Alertmanager (`alerting:`).
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: pgquorum # the alerts and the dashboard rely on this name
    static_configs:
      - targets: ["pg1:8008", "pg2:8008", "pg3:8008"]
        labels: {cluster: pgquorum} # unique for each of your clusters
    # TLS is optional. On an untrusted network, save the output of `pgquorum ca` as ca.pem here, and uncomment:
    # scheme: https
    # tls_config: {ca_file: ca.pem}
