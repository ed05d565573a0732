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
