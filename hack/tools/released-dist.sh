#!/usr/bin/env bash
# Prints a directory with a release's peer and its archive, from which that peer's `peer setup` installs hosts: hack/tools/released-dist.sh COMMIT.
# The release's own scripts pack the archive, so hosts get its unit and its installer. It works for 0.4 and later.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

commit=$1
peer=$(bash hack/tools/released-peer.sh "$commit")
dist=$peer-dist
lock_cache "${dist##*/}"
if [ ! -d "$dist" ]; then
    source=$(mktemp -d "$dist.XXXXXX")
    trap 'rm -rf "$source"' EXIT
    git archive --format=tar "$commit" | tar -x -C "$source"
    pack=$(ls "$source"/hack/{release/,}pack.sh 2>/dev/null || true) # the script moved in 0.6
    sed -i '/^nfpm=/d' "$pack" # 0.4 builds nfpm even for a plain archive
    bash "$pack" "$peer" "$(go env GOHOSTARCH)" "$source/dist" tar >&2
    (cd "$source/dist" && sha256sum -- *.tar.gz >SHA256SUMS)
    ln "$peer" "$source/dist/peer"
    mv "$source/dist" "$dist"
fi
echo "$dist"
