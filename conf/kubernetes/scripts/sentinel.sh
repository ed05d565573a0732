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
