# Adds a gateway to compose.yaml, for trying things out:
#
#   export COMPOSE_FILE=deploy/compose.yaml:deploy/compose.gateway.yaml PROVIDER_KEY=sk-...
#   docker compose up --build --detach
#   docker compose exec node1 weir ctl key create me
#
# Callers then use that key and the base URL http://127.0.0.1:7600/openai/v1. Routes and upstreams are in
# compose/gateway.toml.
#
# A gateway in a container needs access control, and sends its token only over TLS. This file turns both on, so it has a
# project name, and with it volumes, of its own. Stop a cluster of compose.yaml alone first: both publish the same ports.
name: weir-gateway

x-program: &program
  image: weir
  # The nodes build it.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# For `weir ctl`.
x-admin: &admin
  WEIR_CA: /etc/weir/tls/ca.crt
  WEIR_CERT: /etc/weir/tls/admin.crt
  WEIR_KEY: /etc/weir/tls/admin.key

x-node-with-tls: &node
  command: [server, --config, /etc/weir/weir.toml]
  volumes: ["certificates:/etc/weir/tls:ro"]
  depends_on:
    certificates: {condition: service_completed_successfully}

services:
  certificates:
    <<: *program
    network_mode: none
    # Renews them at every `up`, under the same authority.
    command: [certs, --dir, /var/lib/weir, --node, "1,2,3", --client, admin]
    volumes: ["certificates:/var/lib/weir"]
  node1:
    <<: *node
    environment:
      <<: *admin
      WEIR__TLS__CA: /etc/weir/tls/ca.crt
      WEIR__TLS__CERT: /etc/weir/tls/node-1.crt
      WEIR__TLS__KEY: /etc/weir/tls/node-1.key
  node2:
    <<: *node
    environment:
      <<: *admin
      WEIR__TLS__CA: /etc/weir/tls/ca.crt
      WEIR__TLS__CERT: /etc/weir/tls/node-2.crt
      WEIR__TLS__KEY: /etc/weir/tls/node-2.key
  node3:
    <<: *node
    environment:
      <<: *admin
      WEIR__TLS__CA: /etc/weir/tls/ca.crt
      WEIR__TLS__CERT: /etc/weir/tls/node-3.crt
      WEIR__TLS__KEY: /etc/weir/tls/node-3.key
  setup:
    <<: *program
    networks: [weir]
    entrypoint: [/bin/sh, /etc/weir/setup.sh]
    working_dir: /var/lib/weir
    environment:
      <<: *admin
      WEIR_SERVER: node1:7400,node2:7400,node3:7400
    volumes:
      - ./compose/gateway-setup.sh:/etc/weir/setup.sh:ro
      - certificates:/etc/weir/tls:ro
      - gateway:/var/lib/weir
    depends_on:
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}
  gateway:
    <<: *program
    networks: [weir]
    ports: ["127.0.0.1:7600:7600"]
    command: [gateway, --config, /etc/weir/gateway.toml]
    environment:
      # Not your OPENAI_API_KEY, which will hold the key from Weir.
      PROVIDER_KEY: ${PROVIDER_KEY:?set PROVIDER_KEY to your key of OpenAI}
    volumes: ["./compose/gateway.toml:/etc/weir/gateway.toml:ro", "gateway:/var/lib/weir:ro"]
    restart: on-failure:5
    # It lets running calls finish and reports them, for up to ten minutes.
    stop_grace_period: 11m
    depends_on:
      setup: {condition: service_completed_successfully}
  prometheus:
    volumes: ["./compose/gateway-targets.yaml:/etc/prometheus/gateway-targets.yaml:ro"]

volumes:
  certificates:
  gateway:
