#!/bin/sh
# backup.sh HOST:PORT KEEP: makes a backup in a folder named after the time, then deletes all but the newest KEEP.
set -eu
cd /backups

# A job that is started by hand may meet the scheduled one.
exec 9>>.lock
flock 9

# A backup gets its name when it is complete, so one that fails never displaces a good one.
name=$(date -u +%Y%m%dT%H%M%SZ)
find . -maxdepth 1 -name 'incomplete-*' -exec rm -r {} +
slotcore cluster backup "$1" "incomplete-$name"
# Nor does that of a cluster which has lost its keys.
if ! grep -q '"keys":[1-9]' "incomplete-$name/manifest.json"; then
    rm -rf empty
    mv "incomplete-$name" empty
    echo "The cluster has no keys. Its backup is named 'empty', and all others are kept."
    exit 0
fi
mv "incomplete-$name" "$name"

printf '%s\n' [0-9]*T[0-9]*Z | head -n "-$2" | while read -r old; do rm -r "$old"; done
echo "Backups:" [0-9]*T[0-9]*Z
