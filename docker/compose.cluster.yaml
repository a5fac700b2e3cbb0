# Three order nodes that form a cluster, with no NATS and no Redis:
#   export ORDERS_CLUSTER_SECRET=$(openssl rand -hex 32)
#   docker compose -f docker/compose.cluster.yaml up --build
# The nodes listen on 127.0.0.1:5001, 5002 and 5003, and serve /dashboard and /metrics on 5101, 5102 and 5103.
# `--profile observe` does the same as in compose.yaml.
#
# This is a file of its own because Compose demands the secret before it looks at profiles.
name: convoke-orders-cluster

x-orders: &orders
  image: convoke-orders
  pull_policy: never
  environment:
    ORDERS_CLUSTER: "true"
    ORDERS_CLUSTER_SECRET: ${ORDERS_CLUSTER_SECRET:?set it to what all nodes know and nobody else, such as the output of openssl rand -hex 32}
    ORDERS_LISTEN: 0.0.0.0:5000
    ORDERS_PEERS: node1=node1:6000:5000,node2=node2:6000:5000,node3=node3:6000:5000
    ORDERS_RAFT_STATE: /var/lib/orders
    ORDERS_ADMIN_LISTEN: 0.0.0.0:5100
    OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
    OTEL_METRICS_EXPORTER: none # Jaeger takes traces alone, and Prometheus asks for metrics itself
  restart: unless-stopped
  stop_grace_period: 30s

services:
  node1:
    <<: *orders
    # Only this service builds the image, because concurrent builds of one tag can fail.
    build:
      context: ..
      dockerfile: docker/Dockerfile
    command: ["node", "--node", "node1"]
    ports: ["127.0.0.1:5001:5000", "127.0.0.1:5101:5100"]
    volumes: ["node1:/var/lib/orders"]

  node2:
    <<: *orders
    command: ["node", "--node", "node2"]
    ports: ["127.0.0.1:5002:5000", "127.0.0.1:5102:5100"]
    volumes: ["node2:/var/lib/orders"]

  node3:
    <<: *orders
    command: ["node", "--node", "node3"]
    ports: ["127.0.0.1:5003:5000", "127.0.0.1:5103:5100"]
    volumes: ["node3:/var/lib/orders"]

  prometheus:
    extends: { file: compose.yaml, service: prometheus }
  grafana:
    extends: { file: compose.yaml, service: grafana }
  jaeger:
    extends: { file: compose.yaml, service: jaeger }

volumes:
  node1:
  node2:
  node3:
