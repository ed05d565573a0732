#!/bin/sh
# Starts a node of a cluster, with the settings that depend on its pod and its host.
set -eu

set -- /etc/slotcore/slotcore.conf --cluster-discovery-host "$HOST_NAME"

while read -r host zone; do
    if [ "$host" = "$HOST_NAME" ]; then ZONE=${ZONE:-$zone}; fi
done </etc/slotcore/zones
if [ -n "${ZONE:-}" ]; then set -- "$@" --availability-zone "$ZONE"; fi

if [ -n "${EXTERNAL_ADDRESS:-}" ]; then
    case $EXTERNAL_ADDRESS in
        *:*) set -- "$@" --cluster-announce-client-ipv6 "$EXTERNAL_ADDRESS" ;;
        *) set -- "$@" --cluster-announce-client-ipv4 "$EXTERNAL_ADDRESS" ;;
    esac
    port=$((EXTERNAL_FIRST_PORT + ${POD_NAME##*-}))
    set -- "$@" "--cluster-announce-client${SLOTCORE_TLS_PORT:+-tls}-port" "$port"
fi

exec slotcore "$@"
