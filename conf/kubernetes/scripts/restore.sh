#!/bin/sh
# restore.sh HOST:PORT FOLDER [OPTION...]: loads a backup. An empty FOLDER means the newest.
set -eu
cd /backups

address=$1
name=${2:-$(printf '%s\n' [0-9]*T[0-9]*Z | tail -n 1)}
shift 2
if [ ! -d "$name" ]; then
    echo "There is no such backup. The volume has: $(ls)" >&2
    exit 1
fi
echo "Restoring $name"
exec slotcore cluster restore "$address" "$name" "$@"
