# Three secured nodes, at https://127.0.0.1:8080, :8081 and :8082. They need the file
# private/keys/secret: see docs/operations/containers.md.

x-node: &node
  image: trilith
  # Only node1 builds the image, because concurrent builds of one tag can fail.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 15s
x-environment: &environment
  TRILITH_VIEW: node1:8080,node2:8080,node3:8080
  TRILITH_ENDPOINTS: node1:8080,node2:8080,node3:8080
  # The command line reads this variable too, so `docker exec node1 trilith status` works.
  TRILITH_SECRET_FILE: /etc/trilith/secret
# The whole directory is mounted, because a mounted file would keep its old content after a rename.
x-keys: &keys
  type: bind
  source: ./private/keys
  target: /etc/trilith
  read_only: true

services:
  node1:
    <<: *node
    build: {context: ../.., target: trilith}
    container_name: node1
    hostname: node1
    environment: {<<: *environment, TRILITH_ADDRESS: "node1:8080"}
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["node1:/var/lib/trilith", *keys]
  node2:
    <<: *node
    container_name: node2
    hostname: node2
    environment: {<<: *environment, TRILITH_ADDRESS: "node2:8080"}
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["node2:/var/lib/trilith", *keys]
  node3:
    <<: *node
    container_name: node3
    hostname: node3
    environment: {<<: *environment, TRILITH_ADDRESS: "node3:8080"}
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["node3:/var/lib/trilith", *keys]

volumes:
  node1:
  node2:
  node3:
