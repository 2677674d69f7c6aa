#!/usr/bin/env bash
# Prints the path of a root filesystem with Debian packages and all their dependencies: hack/tools/unpack.sh NAME PACKAGE... The first call unpacks
# them into the cache. Their scripts do not run, so nothing is configured. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh
. hack/tools/apt.sh

root=$cache/$1-$(cat - /etc/os-release <<<"$*" | sha256sum | cut -c 1-12)
echo "$root"
exec >&2
lock_cache "$1"
if [ ! -e "$root/.built" ]; then
    unpack_system "$root" "${@:2}"
    touch "$root/.built"
fi
