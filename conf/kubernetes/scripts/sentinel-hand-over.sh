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
