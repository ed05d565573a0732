# A failover group: three standalone nodes that elect their primary. docs/guides/groups.md describes it.
#
#     docker compose -f conf/compose/group.yml up -d --build      (docker-compose: from within conf/compose)
#     redis-cli -p 7001                                           (or 7002, or 7003: each leads to the primary)
#
# Containers on this network connect to group:6380, or ask group:26379 for mymaster as they would ask Sentinel.
x-node: &node
  image: ${SLOTCORE_IMAGE:-slotcore}
  extends: {file: backends.yml, service: "${SLOTCORE_IO_BACKEND:-auto}"}
  restart: unless-stopped
  # A primary hands over to a replica within shutdown-timeout (10 s), and then the node saves.
  stop_grace_period: 30s
  command: slotcore ${SLOTCORE_OPTIONS:-}
  user: "10001:10001"
  environment:
    SLOTCORE_GROUP_NAME: mymaster
    SLOTCORE_GROUP_MEMBERS: hosts:node-1:6379,node-2:6379,node-3:6379
    SLOTCORE_GROUP_PORT: "6380"
    SLOTCORE_GROUP_SENTINEL_PORT: "26379"
    SLOTCORE_CLUSTER_NODE_TIMEOUT: ${SLOTCORE_CLUSTER_NODE_TIMEOUT:-5000}
    SLOTCORE_REPLICATION_MODE: ${SLOTCORE_REPLICATION_MODE:-async}
    SLOTCORE_REPL_DISKLESS_SYNC_DELAY: "0"
    SLOTCORE_APPENDONLY: "yes"
    SLOTCORE_REQUIREPASS: ${SLOTCORE_PASSWORD:-}
    SLOTCORE_MASTERAUTH: ${SLOTCORE_PASSWORD:-}
    SLOTCORE_PROTECTED_MODE: "no"
    SLOTCORE_CORES: ${SLOTCORE_CORES:-auto}
    SLOTCORE_MAXMEMORY: ${SLOTCORE_MAXMEMORY:-}
  networks: {default: {aliases: [group]}}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    # Enough for a maxclients of 5,000: a member has up to three connections for each.
    nofile: 16384

services:
  # Only this service builds the image.
  node-1:
    <<: *node
    build:
      context: ../..
      dockerfile: tools/docker/Dockerfile
      args:
        BUILD_IMAGE: ${SLOTCORE_BUILD_IMAGE:-rust:1.100-slim-bookworm}
        BASE_IMAGE: ${SLOTCORE_BASE_IMAGE:-debian:bookworm-slim}
        PREBUILT: ${SLOTCORE_PREBUILT:-}
        GUIDED: ${SLOTCORE_GUIDED:-no}
        SLOTCORE_COMMIT: ${SLOTCORE_COMMIT:-}
    volumes: ["data-1:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_1:-7001}:6380"]
  node-2:
    <<: *node
    depends_on: [node-1]
    volumes: ["data-2:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_2:-7002}:6380"]
  node-3:
    <<: *node
    depends_on: [node-1]
    volumes: ["data-3:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_3:-7003}:6380"]

volumes:
  data-1:
  data-2:
  data-3:
