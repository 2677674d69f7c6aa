#!/usr/bin/env bash
# Prints the path of a tool: hack/tools/tool.sh GO-PACKAGE VERSION [CONDA-PACKAGE]. The first call puts the tool into the cache: conda-forge's build of
# that version, if one is named and micromamba is installed, or else its own. With SHOAL_DOWNLOAD_ONLY=true it compiles nothing.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh
package=$1
version=$2
packaged=${3:-}
name=$(basename "$package")
tool=$cache/$name-$version

# These tools do little work, so optimizing their modules would cost more CPU than it saves. The standard library is compiled already.
build_flags=()
case $name in
esbuild | versitygw | nfpm) build_flags=("-gcflags=github.com/...=-dwarf=false -N -l") ;;
govulncheck) build_flags=("-gcflags=golang.org/x/...=-dwarf=false -N -l") ;;
esac

download() {
    [ -n "$packaged" ] && command -v micromamba >/dev/null &&
        micromamba create --quiet --yes --no-deps --always-copy --prefix "$scratch/prefix" --override-channels -c conda-forge \
            "$packaged==${version#v}" >/dev/null
}

[ -x "$tool" ] || lock_cache "$name"
if [ ! -x "$tool" ]; then
    scratch=$(mktemp -d "$tool.XXXXXX")
    trap 'rm -rf "$scratch"' EXIT
    if ! download 9>&-; then
        go install -n "$package@$version" 2>"$scratch/plan" 9>&- || { cat "$scratch/plan" >&2 && exit 1; } # downloads in parallel
        [ "${SHOAL_DOWNLOAD_ONLY:-}" != true ] || exit 0
        echo "building $name $version (once, some minutes)" >&2
        CGO_ENABLED=0 GOBIN=$scratch/prefix/bin compiling go install -ldflags "-s -w" "${build_flags[@]}" "$package@$version" 9>&-
    fi
    mv "$scratch/prefix/bin/$name" "$tool"
fi
echo "$tool"
