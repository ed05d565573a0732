# Written by tools/kubernetes-manifests from the chart. It needs a Secret named slotcore with the key password.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: slotcore-node
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: node
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: slotcore-proxy
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: proxy
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: proxy
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: slotcore-sentinel
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: sentinel
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: sentinel
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: slotcore-node
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
data:
  slotcore.conf: |
    dir /data
    cores 1
    appendonly yes
    repl-diskless-sync-delay 0
    repl-backlog-size 32mb
    metrics-port 9121
    metrics-bind * -::*
    maxmemory 375809638
  nodes-count: "3"
  common.sh: |
    # shellcheck shell=sh
    # Functions for the scripts of Sentinel mode.
    #
    # Nodes and Sentinels know each other by the names of their pods' own Services. The address of such a Service never
    # changes, and never leads to another pod.
    folder=${0%/*}
    own_address=$POD_NAME.$POD_NAMESPACE.svc
    if [ -n "${SLOTCORE_PASSWORD_FILE:-}" ]; then
        REDISCLI_AUTH=$(head -n 1 "$SLOTCORE_PASSWORD_FILE" | sed 's/[[:space:]]*$//')
        export REDISCLI_AUTH
    fi
    # addresses PREFIX COUNT: prints the addresses of the pods of a StatefulSet.
    addresses() {
        for ordinal in $(seq 0 $(($2 - 1))); do echo "$1-$ordinal.$POD_NAMESPACE.svc"; done
    }
    nodes() { addresses "$NAME" "$(cat "$folder/nodes-count")"; }
    other_nodes() { nodes | grep -vxF "$own_address"; }
    sentinels() { addresses "$NAME-sentinel" 3; }
    # cli HOST PORT WORD...: runs redis-cli for at most two seconds.
    cli() {
        cli_host=$1 cli_port=$2
        shift 2
        if [ -n "${SLOTCORE_TLS_PORT:-}" ]; then
            set -- --tls --cacert /tls/ca.crt --cert /tls/tls.crt --key /tls/tls.key "$@"
        fi
        timeout 2 redis-cli -h "$cli_host" -p "$cli_port" "$@"
    }
    # call HOST PORT WORD...: prints the reply to a command, or nothing if none comes within two seconds.
    call() { cli "$@" 2>/dev/null | tr -d '\r'; }
    # field NAME: prints one field of the INFO reply on standard input.
    field() { sed -n "s/^$1://p"; }
    # Prints one line for each Sentinel that answers: the address of its primary.
    votes() {
        for sentinel in $(sentinels); do
            call "$sentinel" 26379 sentinel get-master-addr-by-name "$PRIMARY_NAME" | grep '\.svc$' &
        done
        wait
    }
    # Prints the primary that at least two Sentinels name, or nothing.
    agreed_primary() { votes | sort | uniq -d; }
    # Prints the other nodes that run, and that the Sentinels may promote.
    candidates() {
        for node in $(other_nodes); do
            if call "$node" 6379 info replication | grep -q '^slave_priority:[1-9]'; then echo "$node"; fi
        done
    }
  sentinel-node.sh: |
    #!/bin/sh
    # Starts a node in Sentinel mode, in the role that the Sentinels give it. Until that is safe, nothing listens.
    set -eu
    . "${0%/*}/common.sh"
    # How long a node with data waits for a better primary: for a failover, or for the old primary to return.
    patience_s=$((60 + FAILURE_TIMEOUT_MS / 1000))
    deadline=$(($(date +%s) + patience_s))
    is_late() { [ "$(date +%s)" -ge "$deadline" ]; }
    # How long a node waits for another one that is silent: the Sentinels would have promoted and named it by then.
    silence_deadline=$(($(date +%s) + 15 + FAILURE_TIMEOUT_MS / 1000))
    has_files() { [ -n "$(find /data -maxdepth 2 \( -name '*.rdb' -o -name '*.aof' \) 2>/dev/null)" ]; }
    others_are_empty() {
        for node in $(other_nodes); do
            info=$(call "$node" 6379 info persistence keyspace)
            if [ "$(echo "$info" | field loading)" != 0 ] || echo "$info" | grep -q '^db[0-9]'; then return 1; fi
        done
    }
    # Prints one word for each other node. One reply decides, so that a node cannot be promoted between two questions.
    states_of_others() {
        for node in $(other_nodes); do
            case $(cli "$node" 6379 info replication 2>&1) in
                *role:master*) echo primary ;;
                *slave_priority:[1-9]*) echo candidate ;;
                *slave_priority:0*) echo unfit ;;
                *"Connection refused"*) echo stopped ;;
                *) echo silent ;;
            esac
        done
    }
    is_failing_over() {
        for sentinel in $(sentinels); do
            call "$sentinel" 26379 sentinel master "$PRIMARY_NAME" &
        done | grep -q failover_in_progress
    }
    # Prints why this node must not start as the primary, although the Sentinels name it. Prints nothing if it may.
    objection() {
        states=$(states_of_others)
        has() { echo "$states" | grep -qx "$1"; }
        if has primary; then
            # The Sentinels name a replica only some time after they have promoted it.
            echo "another node is a primary"
        elif has candidate && ! is_late; then
            # It may have writes that this node's files lack.
            echo "a replica can take over"
        elif has silent && [ "$(date +%s)" -lt "$silence_deadline" ]; then
            echo "another node does not answer, and may be a primary"
        elif ! has_files && ! others_are_empty; then
            echo "this node has no data, and another node has some or does not answer"
        elif is_failing_over; then
            echo "a Sentinel is promoting a replica"
        fi
    }
    # A replica starts with priority 0, so that no Sentinel promotes it while it is empty or out of date. This function lifts
    # that when the replica has synchronised, or when it has keys and its primary stays away.
    allow_promotion() {
        while sleep 1; do
            info=$(call 127.0.0.1 6379 info replication keyspace)
            # While the primary answers, it has newer data, however long the synchronisation takes.
            followed=$(echo "$info" | field master_host)
            if [ -z "$followed" ] || [ -n "$(call "$followed" 6379 ping)" ]; then deadline=$(($(date +%s) + patience_s)); fi
            if echo "$info" | grep -qE '^(master_link_status:up|role:master)' ||
                { is_late && echo "$info" | grep -q '^db[0-9]'; }; then
                if [ "$(call 127.0.0.1 6379 config set replica-priority 100)" = OK ]; then return; fi
            fi
        done
    }
    # Whether two Sentinels name this node, and have had its answer to their last PING.
    is_seen_by_sentinels() {
        seen_count=$(for sentinel in $(sentinels); do
            call "$sentinel" 26379 sentinel master "$PRIMARY_NAME" | paste -s -d ' ' - &
        done | grep -F " ip $own_address " | grep -F ' flags master ' | grep -cF ' last-ping-sent 0 ')
        [ "$seen_count" -ge 2 ]
    }
    # A primary starts with writes refused. The Sentinels may have waited for it so long that they replace it before they
    # notice its start, and what it had taken until then would be lost. This function restores the configured setting.
    allow_writes() {
        configured=$(grep -iE '^\s*min-(replicas|slaves)-to-write\s' "$1" | tail -n 1 | tr -cd 0-9)
        while sleep 0.2; do
            role=$(call 127.0.0.1 6379 info replication | field role)
            if [ "$role" = slave ] || { [ "$role" = master ] && is_seen_by_sentinels && ! is_failing_over; }; then
                if [ "$(call 127.0.0.1 6379 config set min-replicas-to-write "${configured:-0}")" = OK ]; then return; fi
            fi
        done
    }
    set -- /etc/slotcore/slotcore.conf --replica-announce-ip "$own_address"
    trap 'exit 0' TERM
    logged=""
    while :; do
        primary=$(agreed_primary)
        case $primary in
            "") reason="no two Sentinels name the same primary" ;;
            "$own_address")
                reason=$(objection)
                if [ -z "$reason" ] && [ "$(agreed_primary)" = "$own_address" ]; then
                    allow_writes "$1" &
                    exec slotcore "$@" --min-replicas-to-write 1000
                fi
                ;;
            *)
                deadline=$(($(date +%s) + patience_s))
                allow_promotion &
                exec slotcore "$@" --replicaof "$primary" 6379 --replica-priority 0
                ;;
        esac
        if [ -n "$reason" ] && [ "$reason" != "$logged" ]; then echo "Waiting to start: $reason"; fi
        logged=$reason
        sleep 1
    done
  sentinel-hand-over.sh: |
    #!/bin/sh
    # The preStop hook of a node in Sentinel mode: a primary hands over to a replica, and loses no write.
    #
    # SENTINEL FAILOVER alone promotes a replica while the old primary still takes writes. So writes are paused first.
    set -eu
    . "${0%/*}/common.sh"
    own() { call 127.0.0.1 6379 "$@"; }
    # have_caught_up NODE...: waits briefly until these replicas have all of this node's writes.
    have_caught_up() {
        offset=$(own info replication | field master_repl_offset)
        for node in "$@"; do
            tries=20
            until [ "$(call "$node" 6379 info replication | field slave_repl_offset)" -ge "$offset" ] 2>/dev/null; do
                tries=$((tries - 1))
                if [ $tries -eq 0 ] || is_late; then return 1; fi
                sleep 0.1
            done
        done
    }
    # Asks one Sentinel, another one each time. One without an answer may have begun, so that counts as a start, too.
    start_failover() {
        attempt=$((attempt + 1))
        sentinel=$(sentinels | sed -n "$((attempt % 3 + 1))p")
        [ "$(call "$sentinel" 26379 ping)" = PONG ] || return 1
        case $(call "$sentinel" 26379 sentinel failover "$PRIMARY_NAME") in OK | INPROG* | "") ;; *) return 1 ;; esac
    }
    is_late() { [ "$(date +%s)" -ge "$deadline" ]; }
    # Kubernetes does not show the output of a hook, so the reason goes to the node's log.
    give_up() {
        echo "No hand-over: $1" >>"/proc/$(own info server | field process_id)/fd/1"
        exit 1
    }
    # A Sentinel needs up to ten seconds to notice that a replica which has just started may be promoted.
    deadline=$(($(date +%s) + 15))
    attempt=0
    while :; do
        [ "$(own info replication | field role)" = master ] || exit 0
        [ "$(agreed_primary)" = "$own_address" ] || exit 0
        replicas=$(candidates)
        [ -n "$replicas" ] || exit 0
        [ "$(own client pause 60000 write)" = OK ] || give_up "writes cannot be paused"
        # shellcheck disable=SC2086  # one word for each replica
        if have_caught_up $replicas && start_failover; then break; fi
        own client unpause >/dev/null
        if is_late; then give_up "a replica lags, or the Sentinels find none to promote"; fi
        sleep 1
    done
    deadline=$(($(date +%s) + 15))
    until primary=$(agreed_primary) && [ -n "$primary" ] && [ "$primary" != "$own_address" ]; do
        if is_late; then give_up "the Sentinels have not finished the failover"; fi
        sleep 0.1
    done
    # HAProxy closes the clients' connections within this time. As a replica, the node then refuses writes that still wait.
    sleep 1
    own replicaof "$primary" 6379 >/dev/null
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: slotcore-proxy
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: proxy
data:
  haproxy.cfg: |
    global
        maxconn 4000
        hard-stop-after 20s
    defaults
        mode tcp
        option tcpka
        timeout connect 2s
        timeout check 2s
        # More attempts would go to the same node, and keep the client from reaching the new primary.
        retries 0
        # Subscribers and blocked clients may be silent for long.
        timeout client 24d
        timeout server 24d
        default-server check inter 500ms fastinter 100ms rise 1
    # HAProxy takes all servers for healthy until it has checked them. So it serves only while exactly one is.
    frontend clients
        bind "${ANY_ADDRESS}:6379" v4v6
        tcp-request connection reject unless { nbsrv(primary) eq 1 }
        default_backend primary
    frontend probe
        mode http
        bind "${ANY_ADDRESS}:8404" v4v6
        timeout client 5s
        monitor-uri /readyz
        monitor fail unless { nbsrv(primary) eq 1 }
    # A node is offered if it is a primary, has loaded its data, and has not been replaced: a primary that was cut off does
    # not know that. It has not been replaced if two Sentinels name it. Sentinels fall silent while DNS is down, so it is
    # also enough that none names another node and all other nodes are replicas. The check gets these numbers from the
    # backends below, and has the node echo them, because only replies can be tested.
    backend primary
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send-lf ECHO\ for=%[srv_name,nbsrv],against=%[srv_name,regsub(^,not-),nbsrv],replicas=%[nbsrv(replicas)].\r\n
        tcp-check expect min-recv 34 rstring for=[23]|against=0,replicas=2[.] on-error "it may have been replaced"
        tcp-check send ROLE\r\n
        tcp-check expect min-recv 14 rstring ^.3\r\n.6\r\nmaster on-error "it is a replica"
        tcp-check send PING\r\n
        tcp-check expect min-recv 5 rstring [+]PONG|-BUSY on-error "it loads its data"
        server node-0 "slotcore-0.${POD_NAMESPACE}.svc:6379" fall 3 on-marked-down shutdown-sessions
        server node-1 "slotcore-1.${POD_NAMESPACE}.svc:6379" fall 3 on-marked-down shutdown-sessions
        server node-2 "slotcore-2.${POD_NAMESPACE}.svc:6379" fall 3 on-marked-down shutdown-sessions
    # The nodes that are replicas.
    backend replicas
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send ROLE\r\n
        tcp-check expect min-recv 13 rstring ^.5\r\n.5\r\nslave on-error "it is a primary"
        server node-0 "slotcore-0.${POD_NAMESPACE}.svc:6379" fall 1
        server node-1 "slotcore-1.${POD_NAMESPACE}.svc:6379" fall 1
        server node-2 "slotcore-2.${POD_NAMESPACE}.svc:6379" fall 1
    # The Sentinels that name node 0 as the primary, and those that name another node.
    backend node-0
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send SENTINEL\ get-master-addr-by-name\ mymaster\r\n
        tcp-check expect min-recv 16 rstring \nslotcore-(0)[.] on-error "it names another node"
        server sentinel-0 "slotcore-sentinel-0.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-1 "slotcore-sentinel-1.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-2 "slotcore-sentinel-2.${POD_NAMESPACE}.svc:26379" fall 2
    backend not-node-0
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send SENTINEL\ get-master-addr-by-name\ mymaster\r\n
        tcp-check expect min-recv 16 rstring \nslotcore-(1|2)[.] on-error "it names this node"
        server sentinel-0 "slotcore-sentinel-0.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-1 "slotcore-sentinel-1.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-2 "slotcore-sentinel-2.${POD_NAMESPACE}.svc:26379" fall 2
    # The Sentinels that name node 1 as the primary, and those that name another node.
    backend node-1
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send SENTINEL\ get-master-addr-by-name\ mymaster\r\n
        tcp-check expect min-recv 16 rstring \nslotcore-(1)[.] on-error "it names another node"
        server sentinel-0 "slotcore-sentinel-0.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-1 "slotcore-sentinel-1.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-2 "slotcore-sentinel-2.${POD_NAMESPACE}.svc:26379" fall 2
    backend not-node-1
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send SENTINEL\ get-master-addr-by-name\ mymaster\r\n
        tcp-check expect min-recv 16 rstring \nslotcore-(0|2)[.] on-error "it names this node"
        server sentinel-0 "slotcore-sentinel-0.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-1 "slotcore-sentinel-1.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-2 "slotcore-sentinel-2.${POD_NAMESPACE}.svc:26379" fall 2
    # The Sentinels that name node 2 as the primary, and those that name another node.
    backend node-2
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send SENTINEL\ get-master-addr-by-name\ mymaster\r\n
        tcp-check expect min-recv 16 rstring \nslotcore-(2)[.] on-error "it names another node"
        server sentinel-0 "slotcore-sentinel-0.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-1 "slotcore-sentinel-1.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-2 "slotcore-sentinel-2.${POD_NAMESPACE}.svc:26379" fall 2
    backend not-node-2
        option tcp-check
        tcp-check connect default linger
        tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
        tcp-check expect min-recv 3 string +OK on-error "the password is refused"
        tcp-check send SENTINEL\ get-master-addr-by-name\ mymaster\r\n
        tcp-check expect min-recv 16 rstring \nslotcore-(0|1)[.] on-error "it names this node"
        server sentinel-0 "slotcore-sentinel-0.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-1 "slotcore-sentinel-1.${POD_NAMESPACE}.svc:26379" fall 2
        server sentinel-2 "slotcore-sentinel-2.${POD_NAMESPACE}.svc:26379" fall 2
  proxy.sh: |
    #!/bin/sh
    # Starts HAProxy, with the password and the certificate in the forms that it reads.
    set -eu
    if [ -n "${SLOTCORE_PASSWORD_FILE:-}" ]; then
        PASSWORD=$(head -n 1 "$SLOTCORE_PASSWORD_FILE" | sed 's/[[:space:]]*$//')
        export PASSWORD
    fi
    if [ -n "${SLOTCORE_TLS_PORT:-}" ]; then
        umask 077
        { cat /tls/tls.crt && echo && cat /tls/tls.key; } >/data/client.pem
    fi
    if [ -e /proc/net/if_inet6 ]; then export ANY_ADDRESS=::; else export ANY_ADDRESS=0.0.0.0; fi
    exec haproxy -W -db -f /etc/slotcore/haproxy.cfg
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: slotcore-sentinel
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: sentinel
data:
  nodes-count: "3"
  common.sh: |
    # shellcheck shell=sh
    # Functions for the scripts of Sentinel mode.
    #
    # Nodes and Sentinels know each other by the names of their pods' own Services. The address of such a Service never
    # changes, and never leads to another pod.
    folder=${0%/*}
    own_address=$POD_NAME.$POD_NAMESPACE.svc
    if [ -n "${SLOTCORE_PASSWORD_FILE:-}" ]; then
        REDISCLI_AUTH=$(head -n 1 "$SLOTCORE_PASSWORD_FILE" | sed 's/[[:space:]]*$//')
        export REDISCLI_AUTH
    fi
    # addresses PREFIX COUNT: prints the addresses of the pods of a StatefulSet.
    addresses() {
        for ordinal in $(seq 0 $(($2 - 1))); do echo "$1-$ordinal.$POD_NAMESPACE.svc"; done
    }
    nodes() { addresses "$NAME" "$(cat "$folder/nodes-count")"; }
    other_nodes() { nodes | grep -vxF "$own_address"; }
    sentinels() { addresses "$NAME-sentinel" 3; }
    # cli HOST PORT WORD...: runs redis-cli for at most two seconds.
    cli() {
        cli_host=$1 cli_port=$2
        shift 2
        if [ -n "${SLOTCORE_TLS_PORT:-}" ]; then
            set -- --tls --cacert /tls/ca.crt --cert /tls/tls.crt --key /tls/tls.key "$@"
        fi
        timeout 2 redis-cli -h "$cli_host" -p "$cli_port" "$@"
    }
    # call HOST PORT WORD...: prints the reply to a command, or nothing if none comes within two seconds.
    call() { cli "$@" 2>/dev/null | tr -d '\r'; }
    # field NAME: prints one field of the INFO reply on standard input.
    field() { sed -n "s/^$1://p"; }
    # Prints one line for each Sentinel that answers: the address of its primary.
    votes() {
        for sentinel in $(sentinels); do
            call "$sentinel" 26379 sentinel get-master-addr-by-name "$PRIMARY_NAME" | grep '\.svc$' &
        done
        wait
    }
    # Prints the primary that at least two Sentinels name, or nothing.
    agreed_primary() { votes | sort | uniq -d; }
    # Prints the other nodes that run, and that the Sentinels may promote.
    candidates() {
        for node in $(other_nodes); do
            if call "$node" 6379 info replication | grep -q '^slave_priority:[1-9]'; then echo "$node"; fi
        done
    }
  sentinel.sh: |
    #!/bin/sh
    # Starts a Sentinel. Its configuration is written anew at each start, so that it follows the chart's values. Only the
    # primary and the epochs are kept from the file that the Sentinel has saved.
    set -eu
    . "${0%/*}/common.sh"
    file=/data/sentinel.conf
    # Prints the first address on standard input that belongs to a node of this release.
    first_node() { grep -xF "$(nodes)" | head -n 1; }
    running_primaries() {
        for node in $(nodes); do
            if [ "$(call "$node" 6379 info replication | field role)" = master ]; then echo "$node"; fi
        done
    }
    # The id of a Sentinel follows from its ordinal, so that one with a new volume is not counted as a fourth.
    id_of() {
        pod=${1%%.*}
        printf '%040d' $((${pod##*-} + 1))
    }
    touch $file
    primary=$(sed -n "s/^sentinel monitor [^ ]* \([^ ]*\) .*/\1/p" $file | first_node)
    epochs='current-epoch|leader-epoch|config-epoch'
    if [ -z "$primary" ]; then
        # With config epoch 0, this guess yields to any Sentinel that has seen a failover.
        epochs='current-epoch|leader-epoch'
        primary=$({ votes; running_primaries; nodes; } | first_node)
    fi
    umask 077
    {
        echo "dir /data"
        echo "protected-mode no"
        if [ -n "${SLOTCORE_TLS_PORT:-}" ]; then
            printf '%s\n' "port 0" "tls-port 26379" "tls-replication yes" "tls-auth-clients $SLOTCORE_TLS_AUTH_CLIENTS" \
                "tls-cert-file /tls/tls.crt" "tls-key-file /tls/tls.key" "tls-ca-cert-file /tls/ca.crt"
        else
            echo "port 26379"
        fi
        echo "sentinel resolve-hostnames yes"
        echo "sentinel announce-hostnames yes"
        echo "sentinel announce-ip $own_address"
        echo "sentinel myid $(id_of "$own_address")"
        echo "sentinel monitor $PRIMARY_NAME $primary 6379 2"
        echo "sentinel down-after-milliseconds $PRIMARY_NAME $FAILURE_TIMEOUT_MS"
        # After an attempt that has failed, the next one waits twice as long as this.
        echo "sentinel failover-timeout $PRIMARY_NAME 10000"
        if [ -n "${SLOTCORE_PASSWORD_FILE:-}" ]; then
            quoted=$(printf '%s' "$REDISCLI_AUTH" | sed 's/[\\"]/\\&/g')
            printf 'requirepass "%s"\nsentinel auth-pass %s "%s"\n' "$quoted" "$PRIMARY_NAME" "$quoted"
        fi
        # Sentinels learn of replicas and of each other from the primary. With these lines they can fail over without it.
        for node in $(nodes | grep -vxF "$primary"); do
            echo "sentinel known-replica $PRIMARY_NAME $node 6379"
        done
        for sentinel in $(sentinels | grep -vxF "$own_address"); do
            echo "sentinel known-sentinel $PRIMARY_NAME $sentinel 26379 $(id_of "$sentinel")"
        done
        grep -E "^sentinel ($epochs) " $file | sed -E "s/^(sentinel [a-z-]+) [^ ]+ /\1 $PRIMARY_NAME /"
    } >$file.new
    sync $file.new
    mv $file.new $file
    exec redis-server $file --sentinel
  sentinel-ready.sh: |
    #!/bin/sh
    # The readiness probe of a Sentinel: it reaches enough others for a failover.
    set -eu
    . "${0%/*}/common.sh"
    call 127.0.0.1 26379 sentinel ckquorum "$PRIMARY_NAME" | grep '^OK'
---
# An address of one pod that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-0
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: address
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: slotcore-0
  ports:
    - { name: client, port: 6379 }
---
# An address of one pod that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-1
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: address
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: slotcore-1
  ports:
    - { name: client, port: 6379 }
---
# An address of one pod that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-2
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: address
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: slotcore-2
  ports:
    - { name: client, port: 6379 }
---
# An address of one pod that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-sentinel-0
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: address
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: slotcore-sentinel-0
  ports:
    - { name: client, port: 26379 }
---
# An address of one pod that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-sentinel-1
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: address
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: slotcore-sentinel-1
  ports:
    - { name: client, port: 26379 }
---
# An address of one pod that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-sentinel-2
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: address
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: slotcore-sentinel-2
  ports:
    - { name: client, port: 26379 }
---
# The address for clients that ask the Sentinels themselves.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-sentinel
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: sentinel
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: sentinel
  ports:
    - { name: sentinel, port: 26379, targetPort: sentinel }
---
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: slotcore
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: client
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: proxy
  ports:
    - { name: client, port: 6379, targetPort: client }
---
# The addresses of all nodes, ready or not: for discovery, and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-nodes
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
  ports:
    - { name: client, port: 6379, targetPort: client }
    - { name: metrics, port: 9121, targetPort: metrics }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: slotcore-proxy
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: proxy
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: proxy
  template:
    metadata:
      labels:
        app.kubernetes.io/component: proxy
        app.kubernetes.io/instance: slotcore
        app.kubernetes.io/name: slotcore
      annotations:
        checksum/config: e70a92e609bf58b7826ceacc76ab771eade747986b5a4e92bfc99c649fd6633c
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: proxy
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: proxy
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: topology.kubernetes.io/zone
            weight: 100
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: proxy
          image: "haproxy:2.8"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          command: [sh, /etc/slotcore/proxy.sh]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: SLOTCORE_PASSWORD_FILE, value: /auth/password }
          ports:
            - { name: client, containerPort: 6379 }
            - { name: probe, containerPort: 8404 }
          # A proxy stays ready during a failover, so that it serves as soon as there is a new primary.
          readinessProbe:
            httpGet: { path: /readyz, port: probe }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            tcpSocket: { port: probe }
            timeoutSeconds: 5
          # New connections still arrive until all hosts have removed the pod from the Service.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/slotcore, readOnly: true }
            - { name: password, mountPath: /auth, readOnly: true }
      volumes:
        - name: config
          configMap: { name: slotcore-proxy }
        - name: password
          secret:
            secretName: "slotcore"
            items: [{ key: "password", path: password }]
        - { name: data, emptyDir: { medium: Memory } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: slotcore
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
  annotations:
    slotcore/mode: sentinel
    slotcore/replicas-per-shard: "2"
spec:
  serviceName: slotcore-nodes
  replicas: 3
  # A node is not ready without the others, so they must start together. Updates still go pod by pod.
  podManagementPolicy: Parallel
  minReadySeconds: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: slotcore
        app.kubernetes.io/name: slotcore
      annotations:
        checksum/config: ab810327e7da85c15ff033252991a19e9770a825b9d142e065bdbe34f32087ff
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: topology.kubernetes.io/zone
            weight: 100
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      containers:
        - name: node
          image: "slotcore:0.17.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          command: [sh, /etc/slotcore/sentinel-node.sh]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: SLOTCORE_PASSWORD_FILE, value: /auth/password }
            # For redis-cli in `kubectl exec`.
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef:
                  name: "slotcore"
                  key: "password"
            - { name: NAME, value: slotcore }
            - { name: PRIMARY_NAME, value: "mymaster" }
            - { name: FAILURE_TIMEOUT_MS, value: "5000" }
          ports:
            - { name: client, containerPort: 6379 }
            - { name: metrics, containerPort: 9121 }
          # The start script may wait for the Sentinels or for a failover. A restart would not help.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 1
            failureThreshold: 86400
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          lifecycle:
            preStop:
              exec:
                command: [sh, /etc/slotcore/sentinel-hand-over.sh]
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/slotcore, readOnly: true }
            - { name: password, mountPath: /auth, readOnly: true }
      volumes:
        - name: config
          configMap: { name: slotcore-node }
        - name: password
          secret:
            secretName: "slotcore"
            items: [{ key: "password", path: password }]
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: "8Gi" } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: slotcore-sentinel
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: sentinel
spec:
  serviceName: slotcore-sentinel
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: sentinel
  template:
    metadata:
      labels:
        app.kubernetes.io/component: sentinel
        app.kubernetes.io/instance: slotcore
        app.kubernetes.io/name: slotcore
      annotations:
        checksum/config: c15069fd79561b244956f53706d781f9fe4385c70056d801d47f060339d4965b
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: sentinel
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: sentinel
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: topology.kubernetes.io/zone
            weight: 100
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: sentinel
          image: "redis:7.2"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          command: [sh, /etc/slotcore/sentinel.sh]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: SLOTCORE_PASSWORD_FILE, value: /auth/password }
            - { name: NAME, value: slotcore }
            - { name: PRIMARY_NAME, value: "mymaster" }
            - { name: FAILURE_TIMEOUT_MS, value: "5000" }
          ports:
            - { name: sentinel, containerPort: 26379 }
          readinessProbe:
            exec:
              command: [sh, /etc/slotcore/sentinel-ready.sh]
            periodSeconds: 5
            timeoutSeconds: 4
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 20m
              memory: 32Mi
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/slotcore, readOnly: true }
            - { name: password, mountPath: /auth, readOnly: true }
      volumes:
        - name: config
          configMap: { name: slotcore-sentinel }
        - name: password
          secret:
            secretName: "slotcore"
            items: [{ key: "password", path: password }]
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: "1Gi" } }
