# Three nodes on one machine. See docs/operations/packages.md.
# The nodes create their certificates in a shared volume, and node 1 creates the cluster.
name: shardforge

x-node: &node
  image: ${SHARDFORGE_IMAGE:-shardforge:0.1.0}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A node drains for at most 30 s, plus cluster.drain_notice_sec and cluster.drain_pool_sec.
  stop_grace_period: 45s

services:
  node1:
    <<: *node
    command: start --node-id 1 --certs /certs --join node1:5432,node2:5432,node3:5432
    volumes: ["data1:/var/lib/shardforge", "certs:/certs"]
    ports: ["127.0.0.1:5441:5432", "127.0.0.1:8441:8432"]
    healthcheck:
      test: [CMD, shardforge, status, --peer-addr, "node1:7432", --certs, /certs]
      interval: 5s
  node2:
    <<: *node
    command: start --node-id 2 --certs /certs --join node1:5432,node2:5432,node3:5432
    volumes: ["data2:/var/lib/shardforge", "certs:/certs"]
    ports: ["127.0.0.1:5442:5432", "127.0.0.1:8442:8432"]
    healthcheck:
      test: [CMD, shardforge, status, --peer-addr, "node2:7432", --certs, /certs]
      interval: 5s
  node3:
    <<: *node
    command: start --node-id 3 --certs /certs --join node1:5432,node2:5432,node3:5432
    volumes: ["data3:/var/lib/shardforge", "certs:/certs"]
    ports: ["127.0.0.1:5443:5432", "127.0.0.1:8443:8432"]
    healthcheck:
      test: [CMD, shardforge, status, --peer-addr, "node3:7432", --certs, /certs]
      interval: 5s

volumes:
  certs:
  data1:
  data2:
  data3:
