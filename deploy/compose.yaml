# A three-node cluster on one machine, for trying things out:
#
#   docker compose -f deploy/compose.yaml up --build --detach
#   docker compose -f deploy/compose.yaml exec node1 weir ctl status
#
# Run clients in the network `weir` too: nodes send them the addresses below, such as node1:7400.
x-node: &node
  image: weir
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  networks: [weir]
  # Bounded, because compose cannot exempt exit code 2: a wrong configuration, which no restart mends.
  restart: on-failure:5
  # On SIGTERM a node hands over its leaderships, which takes up to 5 s.
  stop_grace_period: 10s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node1:
    <<: *node
    hostname: node1
    command: [server, --config, /etc/weir/weir.toml, --insecure]
    volumes: ["./config/node1.toml:/etc/weir/weir.toml:ro", "data1:/var/lib/weir"]
  node2:
    <<: *node
    hostname: node2
    command: [server, --config, /etc/weir/weir.toml, --insecure]
    volumes: ["./config/node2.toml:/etc/weir/weir.toml:ro", "data2:/var/lib/weir"]
  node3:
    <<: *node
    hostname: node3
    command: [server, --config, /etc/weir/weir.toml, --insecure]
    volumes: ["./config/node3.toml:/etc/weir/weir.toml:ro", "data3:/var/lib/weir"]

networks:
  weir:

volumes:
  data1:
  data2:
  data3:
