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
