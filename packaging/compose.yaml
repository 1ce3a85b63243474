# Three nodes on one machine, to try them. At the root of the repository, as root:
#
#   docker build -f packaging/Dockerfile -t peer .
#   (umask 077; docker run --rm peer secret new >packaging/cluster.secret); chown 10001 packaging/cluster.secret
#   docker compose -f packaging/compose.yaml up
#
# On three machines it is one service on each, with network_mode: host and their host names in PEER_JOIN.
name: quorate
x-node: &node
  image: peer
  build: {context: .., dockerfile: packaging/Dockerfile}
  restart: unless-stopped # not on-failure: at a shutdown the node exits with 0, and would stay stopped after the boot
  stop_grace_period: 30s
  environment:
    PEER_CLUSTER: acme
    PEER_JOIN: n1,n2,n3
    PEER_SECRET_FILE: /run/secrets/cluster
  secrets: [cluster]
  healthcheck:
    test: [CMD, /usr/bin/peer, wait-ready, --timeout, 8s] # what hangs for a minute ends by itself, and is started again
services:
  n1:
    <<: *node
    hostname: n1 # by which the node knows that it is n1 of PEER_JOIN
    volumes: ["n1:/var/lib/peer"]
  n2:
    <<: *node
    hostname: n2
    volumes: ["n2:/var/lib/peer"]
  n3:
    <<: *node
    hostname: n3
    volumes: ["n3:/var/lib/peer"]
volumes: {n1: {}, n2: {}, n3: {}}
secrets:
  cluster: {file: cluster.secret}
