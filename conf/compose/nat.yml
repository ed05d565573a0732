# A throw-away cluster of any size behind the ports of this machine: `down` loses its data.
# It is for clients that do not reach the containers' own addresses, as on other machines or under Docker Desktop.
#
#     SLOTCORE_ANNOUNCE_IP=192.0.2.10 docker compose -f conf/compose/nat.yml up -d --build --scale node=9
#     (docker-compose: from within conf/compose)
#
# Docker gives each node two ports of this machine, one for clients and one for the bus. `announce` looks them up through the
# engine's socket, which it only reads, and tells each node what to announce: SLOTCORE_ANNOUNCE_IP, or else the address that
# this machine has on the containers' network, and those ports; again when a restart has changed them. The nodes find one
# another by name as in scale.yml, and then use the announced addresses among themselves, too.
#
# The ports are open to whoever reaches this machine, so compose refuses this file until you set SLOTCORE_PASSWORD in .env.
x-image: &image
  image: ${SLOTCORE_IMAGE:-slotcore}
  restart: unless-stopped
  user: "10001:10001"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node:
    <<: *image
    # ENV_UNREAD is set only where the link to .env is missing (see .gitattributes). Compose then refuses, since it lacks the settings.
    extends: {file: backends.yml, service: "${SLOTCORE_IO_BACKEND:-auto}${ENV_UNREAD:-}"}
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
    environment:
      SLOTCORE_CLUSTER_ENABLED: "yes"
      SLOTCORE_CLUSTER_DISCOVERY: dns:node
      SLOTCORE_CLUSTER_DISCOVERY_REPLICAS: ${SLOTCORE_CLUSTER_DISCOVERY_REPLICAS:-1}
      SLOTCORE_CLUSTER_NODE_TIMEOUT: ${SLOTCORE_CLUSTER_NODE_TIMEOUT:-5000}
      SLOTCORE_REPLICATION_MODE: ${SLOTCORE_REPLICATION_MODE:-async}
      SLOTCORE_REPL_DISKLESS_SYNC_DELAY: "0"
      SLOTCORE_APPENDONLY: "yes"
      SLOTCORE_SHUTDOWN_ON_SIGTERM: failover
      SLOTCORE_REQUIREPASS: ${SLOTCORE_PASSWORD:?set it in .env, because other machines reach these ports. On Windows, add --env-file .env}
      SLOTCORE_MASTERAUTH: ${SLOTCORE_PASSWORD:-}
      SLOTCORE_CLUSTER_SECRET: ${SLOTCORE_CLUSTER_SECRET:-}
      SLOTCORE_PROTECTED_MODE: "no"
      SLOTCORE_CORES: ${SLOTCORE_CORES:-auto}
      SLOTCORE_MAXMEMORY: ${SLOTCORE_MAXMEMORY:-}
    # The port for clients inside of the container; the bus is 10000 above it.
    labels: {slotcore.announce: "6379"}
    ports: ["6379", "16379"]
    ulimits:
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
    # `up --wait` fails if the image's health check is only turned off.
    healthcheck: {test: "test -S /var/run/docker.sock"}
    tmpfs: [/data]
