#!/usr/bin/env bash
# Runs a command of internal/thirdparty on the binaries of a node or of the client: hack/build/thirdparty.sh node|client SYSTEM/ARCH COMMAND…, as in
# `hack/build/thirdparty.sh client darwin/arm64 notices`. Every command fails if a license is unknown or not accepted. Nothing has to be built.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh
. hack/build/binaries.sh
product=$1 platform=$2
shift 2

binaries=()
case $product in
client) binaries=(-go peer=./cli/peer-client) ;;
node)
    for binary in peer "${embedded_binaries[@]}"; do
        if needs_cgo "$binary"; then binaries+=(-cgo); else binaries+=(-go); fi
        binaries+=("$binary=$(main_package "$binary")")
    done
    if [ "${platform#*/}" != "$(go env GOHOSTARCH)" ]; then . hack/build/cross.sh "${platform#*/}" >&2; fi # for its C libraries
    ;;
*) echo "usage: hack/build/thirdparty.sh node|client SYSTEM/ARCH COMMAND…" >&2 && exit 2 ;;
esac
unset GOOS GOARCH # the tools run on this machine
classifier=$(bash hack/tools/classifier.sh)
CGO_ENABLED=0 go run ./internal/thirdparty -platform "$platform" -cgo-tags "$cgo_tags" "${binaries[@]}" \
    -classifier "$classifier" -cache "$classifier.results" "$@"
