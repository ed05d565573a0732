# A cluster on this machine: three primaries with a replica each, at fixed addresses on a network of their own.
#
#     docker compose up --build --wait      (or docker-compose up -d --build)
#     docker compose exec node-1 redis-cli -c
#     docker compose logs dashboard         (the password for http://localhost:8379/)
#
# The nodes keep their data in named volumes; `create` forms the cluster once and finds it the next time. Linux reaches the
# nodes at the addresses that they announce, 172.30.0.11 to 172.30.0.16, from here (redis-cli -c -p 7001) and from containers on
# this network. For clients outside of Docker Desktop, or on other machines, take conf/compose/nat.yml.
#
# The nodes use io_uring. If the engine refuses their seccomp profile or their limits, set SLOTCORE_IO_BACKEND=epoll.
#
# What may be changed stands in .env; .env.example explains it.
x-image: &image
  image: ${SLOTCORE_IMAGE:-slotcore}
  # From the start, since it has no capability to become this user. Volumes are the image's, and so the user's.
  user: "10001:10001"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *image
  extends: {file: conf/compose/backends.yml, service: "${SLOTCORE_IO_BACKEND:-auto}-at-root"}
  restart: unless-stopped
  # A primary hands over to a replica within shutdown-timeout (10 s), and then the node saves.
  stop_grace_period: 30s
  command: slotcore ${SLOTCORE_OPTIONS:-}
  # Every client and every peer is an open file.
  ulimits:
    nofile: 16384

x-environment: &environment
  SLOTCORE_CLUSTER_ENABLED: "yes"
  SLOTCORE_CLUSTER_NODE_TIMEOUT: ${SLOTCORE_CLUSTER_NODE_TIMEOUT:-5000}
  SLOTCORE_REPLICATION_MODE: ${SLOTCORE_REPLICATION_MODE:-async}
  # A new replica gets its data at once: until it has them it cannot take over.
  SLOTCORE_REPL_DISKLESS_SYNC_DELAY: "0"
  SLOTCORE_APPENDONLY: "yes"
  SLOTCORE_SHUTDOWN_ON_SIGTERM: failover
  SLOTCORE_REQUIREPASS: ${SLOTCORE_PASSWORD:-}
  SLOTCORE_MASTERAUTH: ${SLOTCORE_PASSWORD:-}
  SLOTCORE_CLUSTER_SECRET: ${SLOTCORE_CLUSTER_SECRET:-}
  # Without a password too the nodes must reach each other; only this network and this machine reach them.
  SLOTCORE_PROTECTED_MODE: "no"
  SLOTCORE_CORES: ${SLOTCORE_CORES:-auto}
  SLOTCORE_MAXMEMORY: ${SLOTCORE_MAXMEMORY:-}

services:
  # The one that builds the image: built once for each service it would be another one for each, and the next 'up' would start all of them
  # anew. The others wait for it to be there.
  node-1:
    <<: *node
    build:
      context: .
      dockerfile: tools/docker/Dockerfile
      args:
        BUILD_IMAGE: ${SLOTCORE_BUILD_IMAGE:-rust:1.100-slim-bookworm}
        BASE_IMAGE: ${SLOTCORE_BASE_IMAGE:-debian:bookworm-slim}
        PREBUILT: ${SLOTCORE_PREBUILT:-}
        GUIDED: ${SLOTCORE_GUIDED:-no}
        SLOTCORE_COMMIT: ${SLOTCORE_COMMIT:-}
    environment: {<<: *environment, SLOTCORE_CLUSTER_ANNOUNCE_IP: "${SLOTCORE_NETWORK:-172.30.0}.11"}
    volumes: ["data-1:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_1:-7001}:6379"]
    networks: {cluster: {ipv4_address: "${SLOTCORE_NETWORK:-172.30.0}.11"}}
  node-2:
    <<: *node
    depends_on: [node-1]
    environment: {<<: *environment, SLOTCORE_CLUSTER_ANNOUNCE_IP: "${SLOTCORE_NETWORK:-172.30.0}.12"}
    volumes: ["data-2:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_2:-7002}:6379"]
    networks: {cluster: {ipv4_address: "${SLOTCORE_NETWORK:-172.30.0}.12"}}
  node-3:
    <<: *node
    depends_on: [node-1]
    environment: {<<: *environment, SLOTCORE_CLUSTER_ANNOUNCE_IP: "${SLOTCORE_NETWORK:-172.30.0}.13"}
    volumes: ["data-3:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_3:-7003}:6379"]
    networks: {cluster: {ipv4_address: "${SLOTCORE_NETWORK:-172.30.0}.13"}}
  node-4:
    <<: *node
    depends_on: [node-1]
    environment: {<<: *environment, SLOTCORE_CLUSTER_ANNOUNCE_IP: "${SLOTCORE_NETWORK:-172.30.0}.14"}
    volumes: ["data-4:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_4:-7004}:6379"]
    networks: {cluster: {ipv4_address: "${SLOTCORE_NETWORK:-172.30.0}.14"}}
  node-5:
    <<: *node
    depends_on: [node-1]
    environment: {<<: *environment, SLOTCORE_CLUSTER_ANNOUNCE_IP: "${SLOTCORE_NETWORK:-172.30.0}.15"}
    volumes: ["data-5:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_5:-7005}:6379"]
    networks: {cluster: {ipv4_address: "${SLOTCORE_NETWORK:-172.30.0}.15"}}
  node-6:
    <<: *node
    depends_on: [node-1]
    environment: {<<: *environment, SLOTCORE_CLUSTER_ANNOUNCE_IP: "${SLOTCORE_NETWORK:-172.30.0}.16"}
    volumes: ["data-6:/data"]
    ports: ["127.0.0.1:${SLOTCORE_PORT_6:-7006}:6379"]
    networks: {cluster: {ipv4_address: "${SLOTCORE_NETWORK:-172.30.0}.16"}}

  # Ends when the cluster stands. One whose nodes you have changed since is left as it is.
  create:
    <<: *image
    command:
      - bash
      - -c
      - >-
        nodes=$$(echo ${SLOTCORE_NETWORK:-172.30.0}.1{1..6}:6379);
        slotcore cluster create $$nodes --cluster-replicas 1 --cluster-yes && exit;
        for node in $$nodes; do slotcore cluster check $$node >/dev/null 2>&1 && echo "An earlier cluster stands." && exit; done
    environment: {REDISCLI_AUTH: "${SLOTCORE_PASSWORD:-}"}
    depends_on:
      node-1: {condition: service_healthy}
      node-2: {condition: service_healthy}
      node-3: {condition: service_healthy}
      node-4: {condition: service_healthy}
      node-5: {condition: service_healthy}
      node-6: {condition: service_healthy}
    healthcheck: {disable: true}
    tmpfs: [/data]
    networks: [cluster]

  # Its password is that of the nodes. Without one, it logs a random password.
  dashboard:
    <<: *image
    restart: unless-stopped
    command: dashboard ${SLOTCORE_NETWORK:-172.30.0}.11:6379 --listen 0.0.0.0:8379 --wait ${DASHBOARD_OPTIONS:-}
    environment: {REDISCLI_AUTH: "${SLOTCORE_PASSWORD:-}", DASHBOARD_PASSWORD: "${SLOTCORE_PASSWORD:-}"}
    # `up --wait` takes a container that has ended for a failure, unless another one waits for that end.
    depends_on:
      create: {condition: service_completed_successfully}
    # `up --wait` also fails if a container that keeps running has the image's health check turned off.
    healthcheck: {test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/8379"]}
    tmpfs: [/data]
    ports: ["127.0.0.1:${SLOTCORE_PORT_DASHBOARD:-8379}:8379"]
    networks: [cluster]

networks:
  cluster:
    ipam:
      config:
        - subnet: ${SLOTCORE_NETWORK:-172.30.0}.0/24

volumes:
  data-1:
  data-2:
  data-3:
  data-4:
  data-5:
  data-6:
