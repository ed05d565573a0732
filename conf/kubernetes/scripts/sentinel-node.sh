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
