# Three open nodes for trying things, at http://127.0.0.1:8080, :8081 and :8082:
# docker compose up --build -d --wait
#
# For real data, use docker/secure/compose.yml.

x-node: &node
  image: trilith
  # Only node1 builds the image, because concurrent builds of one tag can fail.
  pull_policy: never
  stop_grace_period: 15s
x-environment: &environment
  TRILITH_OPEN: "yes"
  TRILITH_VIEW: node1:8080,node2:8080,node3:8080
  TRILITH_ENDPOINTS: node1:8080,node2:8080,node3:8080

services:
  node1:
    <<: *node
    build: {context: ., target: trilith}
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

volumes:
  node1:
  node2:
  node3:
