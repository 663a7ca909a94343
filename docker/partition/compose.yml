# The partition lab: five nodes, at http://127.0.0.1:8080 to :8084. From the repository's root:
# docker compose -f docker/partition/compose.yml up --build -d --wait

x-node: &node
  image: trilith-lab
  # Only node1 builds the image, because concurrent builds of one tag can fail.
  pull_policy: never
  stop_grace_period: 15s
  cap_add: [NET_ADMIN]
x-environment: &environment
  TRILITH_OPEN: "yes"
  TRILITH_ENABLE_FAULT_INJECTION: "yes"
  TRILITH_VIEW: node1:8080,node2:8080,node3:8080,node4:8080,node5:8080
  TRILITH_ENDPOINTS: node1:8080,node2:8080,node3:8080,node4:8080,node5:8080

services:
  node1:
    <<: *node
    build: {context: ../.., target: lab}
    container_name: node1
    hostname: node1
    environment: {<<: *environment, TRILITH_ADDRESS: "node1:8080"}
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["node1:/var/lib/trilith"]
    networks: {lab: {ipv4_address: "${LAB_NETWORK:-172.16.84}.11"}}
  node2:
    <<: *node
    container_name: node2
    hostname: node2
    environment: {<<: *environment, TRILITH_ADDRESS: "node2:8080"}
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["node2:/var/lib/trilith"]
    networks: {lab: {ipv4_address: "${LAB_NETWORK:-172.16.84}.12"}}
  node3:
    <<: *node
    container_name: node3
    hostname: node3
    environment: {<<: *environment, TRILITH_ADDRESS: "node3:8080"}
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["node3:/var/lib/trilith"]
    networks: {lab: {ipv4_address: "${LAB_NETWORK:-172.16.84}.13"}}
  node4:
    <<: *node
    container_name: node4
    hostname: node4
    environment: {<<: *environment, TRILITH_ADDRESS: "node4:8080"}
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["node4:/var/lib/trilith"]
    networks: {lab: {ipv4_address: "${LAB_NETWORK:-172.16.84}.14"}}
  node5:
    <<: *node
    container_name: node5
    hostname: node5
    environment: {<<: *environment, TRILITH_ADDRESS: "node5:8080"}
    ports: ["127.0.0.1:8084:8080"]
    volumes: ["node5:/var/lib/trilith"]
    networks: {lab: {ipv4_address: "${LAB_NETWORK:-172.16.84}.15"}}

# Addresses that stay: the partition's rules name them.
networks:
  lab: {ipam: {config: [{subnet: "${LAB_NETWORK:-172.16.84}.0/24"}]}}

volumes:
  node1:
  node2:
  node3:
  node4:
  node5:
