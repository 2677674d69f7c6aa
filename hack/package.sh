#!/usr/bin/env bash
# Makes the packages of this commit in dist, with their checksums: hack/package.sh LDFLAGS [ARCH…]. bin/peer is built.
# $SHOAL_CLIENTS chooses the client's platforms, such as "darwin/arm64 linux/amd64". LDFLAGS end with the version.
set -euo pipefail
cd "$(dirname "$0")/.."

ldflags=$1
shift
[ $# -gt 0 ] || set -- amd64 arm64
rm -rf dist
for arch in "$@"; do
    program=bin/peer
    if [ "$arch" != "$(go env GOHOSTARCH)" ]; then
        bash hack/build.sh "$arch" "$ldflags"
        program=bin/$arch/peer
    fi
    bash hack/pack.sh "$program" "$arch" dist
done
native=$(go env GOHOSTOS)-$(go env GOHOSTARCH)
bash hack/client.sh "${ldflags##*=}" dist ${SHOAL_CLIENTS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64}
cd dist
sha256sum -- * >SHA256SUMS
for archive in shoal-client-*-"$native".tar.gz; do
    [ ! -e "$archive" ] || tar -xzf "$archive" peer # this machine's client, ready to run
done
ls -l
