#!/bin/sh
# backup.sh HOST:PORT KEEP: makes a backup in a folder named after the time, then deletes all but the newest KEEP.
set -eu
cd /backups

# A backup gets its name when it is complete, so one that fails never displaces a good one.
name=$(date -u +%Y%m%dT%H%M%SZ)
find . -maxdepth 1 -name 'incomplete-*' -exec rm -r {} +
slotcore cluster backup "$1" "incomplete-$name"
mv "incomplete-$name" "$name"

printf '%s\n' [0-9]*T[0-9]*Z | head -n "-$2" | while read -r old; do rm -r "$old"; done
echo "Backups:" [0-9]*T[0-9]*Z
