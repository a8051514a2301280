#!/bin/bash
# Puts a root with Debian's PostgreSQL into the folder $1 of install.sh, unless that has it.
set -euo pipefail

cd "$1"
exec 9< . && flock 9
[ ! -e database.tar ] || exit 0
# Only the compiler of queries needs these two large libraries.
PATH=$PWD/bootstrap/usr/bin:$PATH unshare --mount mmdebstrap --mode=root --quiet --dpkgopt=force-unsafe-io \
  --variant=essential --include=postgresql-15 --customize-hook='rm "$1"/usr/lib/*/libLLVM* "$1"/usr/lib/*/libz3*' bookworm unfinished.tar
mv unfinished.tar database.tar
