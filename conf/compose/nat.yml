# A cluster of any size behind the ports of this machine: for clients that do not reach the containers' own addresses, as on other
# machines or under Docker Desktop.
#
#     SLOTCORE_ANNOUNCE_IP=192.0.2.10 docker compose -f conf/compose/nat.yml up -d --build --scale node=9
#     (docker-compose: from within conf/compose)
#
# Docker gives each node two ports of this machine, one for clients and one for the bus. `announce` looks them up through the
# engine's socket, which it only reads, and tells each node what to announce: SLOTCORE_ANNOUNCE_IP, or else the address that
# this machine has on the containers' network, and those ports; again when a restart has changed them. The nodes find one
# another by name as in scale.yml, and then use the announced addresses among themselves, too.
#
# The ports are open to whoever reaches this machine: set SLOTCORE_PASSWORD in .env.
x-image: &image
  image: ${SLOTCORE_IMAGE:-slotcore}
  restart: unless-stopped
  user: "10001:10001"
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    # Docker 25 and newer forbid io_uring, so the nodes use epoll. This profile allows it, which saves CPU time:
    # - seccomp:../seccomp-io_uring.json

services:
  node:
    <<: *image
    build:
      context: ../..
      dockerfile: tools/docker/Dockerfile
      args:
        BUILD_IMAGE: ${SLOTCORE_BUILD_IMAGE:-rust:1.95-slim-bookworm}
        BASE_IMAGE: ${SLOTCORE_BASE_IMAGE:-debian:bookworm-slim}
        PREBUILT: ${SLOTCORE_PREBUILT:-}
        GUIDED: ${SLOTCORE_GUIDED:-no}
    scale: 6
    # A primary hands over to a replica within shutdown-timeout (10 s), and then the node saves.
    stop_grace_period: 30s
    environment:
      SLOTCORE_CLUSTER_ENABLED: "yes"
      SLOTCORE_CLUSTER_DISCOVERY: dns:node
      SLOTCORE_CLUSTER_DISCOVERY_REPLICAS: ${SLOTCORE_CLUSTER_DISCOVERY_REPLICAS:-1}
      SLOTCORE_CLUSTER_NODE_TIMEOUT: ${SLOTCORE_CLUSTER_NODE_TIMEOUT:-5000}
      SLOTCORE_REPLICATION_MODE: ${SLOTCORE_REPLICATION_MODE:-async}
      SLOTCORE_REPL_DISKLESS_SYNC_DELAY: "0"
      SLOTCORE_APPENDONLY: "yes"
      SLOTCORE_SHUTDOWN_ON_SIGTERM: failover
      SLOTCORE_REQUIREPASS: ${SLOTCORE_PASSWORD:-}
      SLOTCORE_MASTERAUTH: ${SLOTCORE_PASSWORD:-}
      SLOTCORE_PROTECTED_MODE: "no"
      SLOTCORE_CORES: ${SLOTCORE_CORES:-1}
    # The port for clients inside of the container; the bus is 10000 above it.
    labels: {slotcore.announce: "6379"}
    ports: ["6379", "16379"]
    ulimits:
      memlock: 8388608
      nofile: 16384

  announce:
    <<: *image
    depends_on: [node]
    command: [announce]
    # The socket belongs to root. No other user, and no capability, is needed to read from it.
    user: "0:0"
    environment:
      SLOTCORE_ANNOUNCE_IP: ${SLOTCORE_ANNOUNCE_IP:-}
      REDISCLI_AUTH: ${SLOTCORE_PASSWORD:-}
    volumes: ["${SLOTCORE_DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock:ro"]
    healthcheck: {disable: true}
    tmpfs: [/data]
