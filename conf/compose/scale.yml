# A throw-away cluster of any size: `down` loses its data. It has one service, by whose name the nodes find one another.
#
#     docker compose -f conf/compose/scale.yml up -d --build --scale node=9      (docker-compose: from within conf/compose)
#
# They form a cluster with one replica for each primary, take in who comes later, and forget a node whose container was removed: the one that is
# started in its place becomes the replica that lacks, and gets the data from its primary. Every container has a volume of its own,
# which goes with it; a cluster whose data must outlive its containers is docker-compose.yml.
#
# The password is in the file that SLOTCORE_PASSWORD_FILE names, which user 10001 must be able to read; without one there is none.
services:
  node:
    image: ${SLOTCORE_IMAGE:-slotcore}
    extends: {file: backends.yml, service: "${SLOTCORE_IO_BACKEND:-auto}"}
    build:
      context: ../..
      dockerfile: tools/docker/Dockerfile
      args:
        BUILD_IMAGE: ${SLOTCORE_BUILD_IMAGE:-rust:1.100-slim-bookworm}
        BASE_IMAGE: ${SLOTCORE_BASE_IMAGE:-debian:bookworm-slim}
        PREBUILT: ${SLOTCORE_PREBUILT:-}
        GUIDED: ${SLOTCORE_GUIDED:-no}
        SLOTCORE_COMMIT: ${SLOTCORE_COMMIT:-}
    scale: 6
    # A primary hands over to a replica within shutdown-timeout (10 s), and then the node saves.
    stop_grace_period: 30s
    command: slotcore ${SLOTCORE_OPTIONS:-}
    restart: unless-stopped
    user: "10001:10001"
    environment:
      SLOTCORE_CLUSTER_ENABLED: "yes"
      SLOTCORE_CLUSTER_DISCOVERY: dns:node
      SLOTCORE_CLUSTER_DISCOVERY_REPLICAS: ${SLOTCORE_CLUSTER_DISCOVERY_REPLICAS:-1}
      SLOTCORE_CLUSTER_NODE_TIMEOUT: ${SLOTCORE_CLUSTER_NODE_TIMEOUT:-5000}
      SLOTCORE_REPLICATION_MODE: ${SLOTCORE_REPLICATION_MODE:-async}
      SLOTCORE_REPL_DISKLESS_SYNC_DELAY: "0"
      SLOTCORE_APPENDONLY: "yes"
      SLOTCORE_SHUTDOWN_ON_SIGTERM: failover
      SLOTCORE_PASSWORD_FILE: /run/secrets/password
      SLOTCORE_CLUSTER_SECRET: ${SLOTCORE_CLUSTER_SECRET:-}
      SLOTCORE_PROTECTED_MODE: "no"
      SLOTCORE_CORES: ${SLOTCORE_CORES:-auto}
      SLOTCORE_MAXMEMORY: ${SLOTCORE_MAXMEMORY:-}
    secrets: [password]
    # Where this machine reaches a node first: docker compose port node 6379. What the nodes announce is their own addresses.
    ports: ["127.0.0.1::6379"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    ulimits:
      nofile: 16384

secrets:
  password:
    file: ${SLOTCORE_PASSWORD_FILE:-/dev/null}
