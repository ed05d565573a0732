#!/bin/sh
# The readiness probe of a Sentinel: it reaches enough others for a failover.
set -eu
. "${0%/*}/common.sh"

call 127.0.0.1 26379 sentinel ckquorum "$PRIMARY_NAME" | grep '^OK'
