#!/usr/bin/env bash
# Scans all binaries that Shoal ships with govulncheck: hack/release/vuln.sh [ARCH…]. The architectures and $SHOAL_CLIENTS are those of hack/release/package.sh.
#
# In a stripped binary, govulncheck sees only the modules, and reports vulnerable code that was never linked. So each binary is linked again with
# its symbols.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh
. hack/build/binaries.sh
[ $# -gt 0 ] || set -- "${node_archs[@]}"

bash hack/release/govulncheck.sh # fails now, not after the build, if the database is out of reach
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for arch in "$@"; do
    echo "vuln: linking the binaries of a node for $arch"
    (
        if [ "$arch" != "$(go env GOHOSTARCH)" ]; then . hack/build/cross.sh "$arch"; fi
        for binary in peer "${embedded_binaries[@]}"; do
            flags=(-ldflags -w) CGO_ENABLED=0
            if needs_cgo "$binary"; then flags=(-tags "$cgo_tags" -ldflags "-w -linkmode external -extldflags -static") CGO_ENABLED=1; fi
            compiling go build "${flags[@]}" -o "$work/linux-$arch/$binary" "$(main_package "$binary")"
        done
    )
done
for platform in "${client_platforms[@]}"; do
    echo "vuln: linking the client for $platform"
    CGO_ENABLED=0 GOOS=${platform%/*} GOARCH=${platform#*/} compiling go build -ldflags -w -o "$work/${platform/\//-}/peer-client" ./cli/peer-client
done
bash hack/release/govulncheck.sh "$work"/*/*
