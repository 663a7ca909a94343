# Six nodes in two shards, at http://127.0.0.1:8080 to :8085. From the repository's root:
# docker compose -f docker/shards/compose.yml up --build -d --wait
#
# With --profile spare, a seventh node at :8086 joins the cluster and belongs to no shard.

x-node: &node
  image: trilith
  # Only node1 builds the image, because concurrent builds of one tag can fail.
  pull_policy: never
  stop_grace_period: 15s
x-environment: &environment
  TRILITH_OPEN: "yes"
  TRILITH_SHARDS: "2"
  TRILITH_VIEW: &view node1:8080,node2:8080,node3:8080,node4:8080,node5:8080,node6:8080
  TRILITH_ENDPOINTS: *view

services:
  node1:
    <<: *node
    build: {context: ../.., target: trilith}
    container_name: node1
    hostname: node1
    environment: {<<: *environment, TRILITH_ADDRESS: "node1:8080"}
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["node1:/var/lib/trilith"]
  node2:
    <<: *node
    container_name: node2
    hostname: node2
    environment: {<<: *environment, TRILITH_ADDRESS: "node2:8080"}
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["node2:/var/lib/trilith"]
  node3:
    <<: *node
    container_name: node3
    hostname: node3
    environment: {<<: *environment, TRILITH_ADDRESS: "node3:8080"}
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["node3:/var/lib/trilith"]
  node4:
    <<: *node
    container_name: node4
    hostname: node4
    environment: {<<: *environment, TRILITH_ADDRESS: "node4:8080"}
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["node4:/var/lib/trilith"]
  node5:
    <<: *node
    container_name: node5
    hostname: node5
    environment: {<<: *environment, TRILITH_ADDRESS: "node5:8080"}
    ports: ["127.0.0.1:8084:8080"]
    volumes: ["node5:/var/lib/trilith"]
  node6:
    <<: *node
    container_name: node6
    hostname: node6
    environment: {<<: *environment, TRILITH_ADDRESS: "node6:8080"}
    ports: ["127.0.0.1:8085:8080"]
    volumes: ["node6:/var/lib/trilith"]
  node7:
    <<: *node
    profiles: [spare]
    container_name: node7
    hostname: node7
    environment: {TRILITH_ADDRESS: "node7:8080", TRILITH_JOIN: "node1:8080", TRILITH_OPEN: "yes", TRILITH_ENDPOINTS: *view}
    ports: ["127.0.0.1:8086:8080"]
    volumes: ["node7:/var/lib/trilith"]

volumes:
  node1:
  node2:
  node3:
  node4:
  node5:
  node6:
  node7:
