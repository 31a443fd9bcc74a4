# Prometheus for the cluster, at http://127.0.0.1:9090. See docs/reference/metrics.md.

services:
  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command: ["--config.file=/etc/pgquorum/prometheus.yml", "--storage.tsdb.path=/prometheus"]
    volumes: ["./monitoring:/etc/pgquorum:ro", "prometheus:/prometheus"]
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    restart: ${PGQUORUM_RESTART:-unless-stopped}
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    read_only: true

volumes:
  prometheus:
