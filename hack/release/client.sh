#!/usr/bin/env bash
# Builds and packs the client: hack/release/client.sh VERSION DIRECTORY SYSTEM/ARCH…. VERSION is what `peer version` prints. The web UI must be built
# (hack/build/embedded.sh). The first build for a platform compiles kubectl, which takes about five minutes of a CPU.
set -euo pipefail
printed=$1
mkdir -p "$2"
into=$(realpath "$2")
shift 2
cd "$(dirname "$0")/../.."
. hack/flags.sh
. hack/build/version.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Each client embeds its own notices in place of the node's.
echo "{\"Replace\": {\"$PWD/cli/notices/built/notices.txt.gz\": \"$work/notices.txt.gz\"}}" >"$work/overlay.json"
for platform in "$@"; do
    system=${platform%/*} arch=${platform#*/} binary=peer
    [ "$system" != windows ] || binary=peer.exe
    name=shoal-client-$VERSION-$system-$arch
    mkdir "$work/$name"
    bash hack/build/thirdparty.sh client "$platform" notices >"$work/$name/THIRD-PARTY-NOTICES.txt"
    gzip -9n <"$work/$name/THIRD-PARTY-NOTICES.txt" >"$work/notices.txt.gz"
    CGO_ENABLED=0 GOOS=$system GOARCH=$arch go build -overlay "$work/overlay.json" \
        -ldflags "-s -w -X main.version=$printed" -o "$work/$name/$binary" ./cli/peer-client
    cp LICENSE "$work/$name/"
    files=(LICENSE THIRD-PARTY-NOTICES.txt "$binary")
    chmod -R u=rwX,go=rX "$work/$name"
    touch -d "@$SOURCE_DATE_EPOCH" "$work/$name/"*
    # The archives have no directory inside: unpacked beside the nodes' archives, the client finds them without --from.
    if [ "$system" = windows ]; then
        (cd "$work/$name" && TZ=UTC zip -qX "../$name.zip" "${files[@]}")
    else
        tar -C "$work/$name" --owner=0 --group=0 --numeric-owner --format=ustar -c "${files[@]}" | gzip -6n >"$work/$name.tar.gz"
    fi
    rm -r "${work:?}/$name"
    mv "$work/$name".* "$into/"
done
