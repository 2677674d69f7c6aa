#!/usr/bin/env bash
# Writes the files that a release has beside an archive NAME.tar.gz or NAME.zip in DIRECTORY: hack/release/provenance.sh node|client SYSTEM/ARCH DIRECTORY.
#   NAME.notices.txt        the third-party notices
#   NAME.cdx.json           the SBOM, in CycloneDX's format
#   NAME.lgpl-sources.tar   for a node: the source packages of the LGPL libraries, which the LGPL wants offered with the binaries
set -euo pipefail
product=$1 platform=$2 dist=$(realpath "$3")
cd "$(dirname "$0")/../.."
. hack/flags.sh
. hack/build/binaries.sh
. hack/build/version.sh
export SOURCE_DATE_EPOCH
arch=${platform#*/}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/binaries"

# download_sources NAME=VERSION… fetches source packages from this machine's apt sources into $work/sources, and leaves apt's own lists alone.
download_sources() {
    mkdir -p "$work/sources" "$work/lists/partial"
    # shellcheck disable=SC2016 # apt expands them
    apt-get indextargets --no-release-info --format 'deb-src $(REPO_URI) $(RELEASE) $(COMPONENT)' 'Created-By: Packages' 'Component: main' |
        grep -E " $(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)(-[a-z]+)? " | sort -u >"$work/sources.list"
    local apt=(apt-get -qq -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o Dir::Etc::SourceList="$work/sources.list"
        -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root)
    "${apt[@]}" update --error-on=any
    if ! (cd "$work/sources" && "${apt[@]}" source --download-only --only-source "$@" >/dev/null); then
        echo "release: cannot fetch the source of $*. If the distribution has replaced a version, upgrade the library and build again." >&2
        exit 1
    fi
}

if [ "$product" = node ]; then
    title=shoal name=shoal-$VERSION-linux-$arch
    tar -xzOf "$dist/$name.tar.gz" "$name/bin/peer" >"$work/binaries/peer"
    tar -xzOf "$dist/$name.tar.gz" "$name/share/doc/shoal/THIRD-PARTY-NOTICES.txt" >"$dist/$name.notices.txt"
    # Scanners cannot see into the compressed binaries that the peer embeds.
    compressed=bin/$arch
    [ "$arch" != "$(go env GOHOSTARCH)" ] || compressed=runtime/containerd/embedded/binary
    for binary in "${embedded_binaries[@]}"; do zstd -dq "$compressed/$binary.zst" -o "$work/binaries/$binary"; done

    sources=$(bash hack/build/thirdparty.sh node "$platform" lgpl-sources)
    # shellcheck disable=SC2086 # one word for each
    download_sources $sources
    tar -C "$work/sources" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX \
        -cf "$dist/$name.lgpl-sources.tar" .
else
    title=shoal-client name=shoal-client-$VERSION-${platform%/*}-$arch
    extract=(tar -xzOf "$dist/$name.tar.gz") binary=peer
    if [ "${platform%/*}" = windows ]; then extract=(unzip -p "$dist/$name.zip") binary=peer.exe; fi
    "${extract[@]}" "$binary" >"$work/binaries/peer"
    "${extract[@]}" THIRD-PARTY-NOTICES.txt >"$dist/$name.notices.txt"
fi

syft=$(bash hack/tools/tool.sh github.com/anchore/syft/cmd/syft v1.44.0 syft)
export SYFT_CHECK_FOR_APP_UPDATE=false SYFT_FILE_METADATA_SELECTION=none
"$syft" scan "dir:$work/binaries" --source-name "$title" --source-version "$VERSION" \
    --override-default-catalogers go-module-binary-cataloger --select-catalogers -file --output "cyclonedx-json@1.6=$work/syft.json"
bash hack/build/thirdparty.sh "$product" "$platform" sbom "$title" "$work/binaries" <"$work/syft.json" >"$dist/$name.cdx.json"
