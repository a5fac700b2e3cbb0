# Three nodes, at http://localhost:9001, 9002 and 9003 of this host:
#   docker compose up --build
name: convoke-mini-cloud

x-node: &node
  image: convoke-mini-cloud
  pull_policy: never
  environment:
    # Only the nodes reach each other's Raft ports. Set both beyond a first look.
    CLUSTER_SECRET: ${CLUSTER_SECRET:-a secret of this example alone}
    # Passed on only if it is set: an empty token is an error.
    AUTH_TOKEN:
  restart: unless-stopped
  stop_grace_period: 15s

services:
  node1:
    <<: *node
    # Only this service builds the image, because concurrent builds of one tag can fail.
    build:
      context: ../..
      dockerfile: examples/mini-cloud/Dockerfile
    command: ["-config", "/etc/mini-cloud/docker-node1.yaml"]
    ports: ["127.0.0.1:9001:9001"]
    volumes: ["node1:/data"]
    healthcheck: &healthy
      test: ["CMD", "cloudctl", "-server", "http://127.0.0.1:9001", "status"]
      interval: 2s
      timeout: 2s
      retries: 15

  node2:
    <<: *node
    command: ["-config", "/etc/mini-cloud/docker-node2.yaml"]
    ports: ["127.0.0.1:9002:9002"]
    volumes: ["node2:/data"]
    healthcheck:
      <<: *healthy
      test: ["CMD", "cloudctl", "-server", "http://127.0.0.1:9002", "status"]

  node3:
    <<: *node
    command: ["-config", "/etc/mini-cloud/docker-node3.yaml"]
    ports: ["127.0.0.1:9003:9003"]
    volumes: ["node3:/data"]
    healthcheck:
      <<: *healthy
      test: ["CMD", "cloudctl", "-server", "http://127.0.0.1:9003", "status"]

volumes:
  node1:
  node2:
  node3:
