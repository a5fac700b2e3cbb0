# Three API nodes and a worker on one NATS and one Redis:
#   docker compose -f docker/compose.yaml up --build
# The nodes listen on 127.0.0.1:5001, 5002 and 5003, and serve /dashboard and /metrics on 5101, 5102 and 5103.
#
# With `--profile observe` before `up`, what they do is seen in Grafana (http://127.0.0.1:3000), Prometheus (9090) and
# Jaeger (16686). The nodes send traces when OTEL_EXPORTER_OTLP_ENDPOINT is set, here to http://jaeger:4318.
name: convoke-orders

x-orders: &orders
  image: convoke-orders
  pull_policy: never
  environment:
    NATS_URL: nats://nats:4222
    REDIS_URL: redis://redis:6379
    ORDERS_ADMIN_LISTEN: 0.0.0.0:5100
    OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
    OTEL_METRICS_EXPORTER: none # Jaeger takes traces alone, and Prometheus asks for metrics itself
  depends_on:
    nats:
      condition: service_healthy
    redis:
      condition: service_healthy
  restart: unless-stopped
  stop_grace_period: 30s

services:
  nats:
    image: nats:2.15-alpine
    command: ["--config", "/etc/nats/convoke.conf", "--jetstream", "--store_dir", "/data", "--http_port", "8222"]
    volumes: ["nats:/data", "./nats.conf:/etc/nats/convoke.conf:ro"]
    healthcheck:
      test: ["CMD", "wget", "--quiet", "--spider", "http://127.0.0.1:8222/healthz?js-enabled-only=true"]
      interval: 2s
      timeout: 2s
      retries: 15

  redis:
    image: redis:7-bookworm
    # A store that evicts would forget what was already done.
    command: ["redis-server", "--appendonly", "yes", "--maxmemory-policy", "noeviction"]
    volumes: ["redis:/data"]
    healthcheck:
      test: ["CMD", "redis-cli", "ping"]
      interval: 2s
      timeout: 2s
      retries: 15

  node1:
    <<: *orders
    # Only this service builds the image, because concurrent builds of one tag can fail.
    build:
      context: ..
      dockerfile: docker/Dockerfile
    command: ["node", "--listen", "0.0.0.0:5000", "--node", "node1"]
    ports: ["127.0.0.1:5001:5000", "127.0.0.1:5101:5100"]

  node2:
    <<: *orders
    command: ["node", "--listen", "0.0.0.0:5000", "--node", "node2"]
    ports: ["127.0.0.1:5002:5000", "127.0.0.1:5102:5100"]

  node3:
    <<: *orders
    command: ["node", "--listen", "0.0.0.0:5000", "--node", "node3"]
    ports: ["127.0.0.1:5003:5000", "127.0.0.1:5103:5100"]

  worker1:
    <<: *orders
    command: ["node", "--listen", "0.0.0.0:5000", "--node", "worker1", "--role", "worker"]

  prometheus:
    profiles: [observe]
    image: prom/prometheus:v3.16.0
    command: ["--config.file=/etc/prometheus/prometheus.yaml", "--storage.tsdb.path=/prometheus"]
    volumes: ["./prometheus:/etc/prometheus:ro"]
    ports: ["127.0.0.1:9090:9090"]

  grafana:
    profiles: [observe]
    image: grafana/grafana:13.3.0
    environment:
      # The port is open to this machine alone, so whoever comes may look.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/boards/convoke.json
    volumes:
      - ./grafana/datasource.yaml:/etc/grafana/provisioning/datasources/convoke.yaml:ro
      - ./grafana/boards.yaml:/etc/grafana/provisioning/dashboards/convoke.yaml:ro
      - ./grafana/convoke.json:/var/lib/grafana/boards/convoke.json:ro
    ports: ["127.0.0.1:3000:3000"]

  jaeger:
    profiles: [observe]
    image: jaegertracing/jaeger:2.23.0
    ports: ["127.0.0.1:16686:16686"]

volumes:
  nats:
  redis:
