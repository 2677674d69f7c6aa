#!/usr/bin/env bash
# Prints the path of a released peer: hack/release.sh COMMIT. The first call builds it from git's history into .tools.
set -euo pipefail
cd "$(dirname "$0")/.."
. hack/flags.sh

commit=$1
peer=$PWD/.tools/peer-${commit:0:12}
mkdir -p .tools
exec 9>"$peer.lock"
flock 9
if [ ! -x "$peer" ]; then
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "release: commit ${commit:0:12} is not in this clone; run \`git fetch --unshallow\`" >&2
        exit 1
    fi
    echo "building the release ${commit:0:8} (once, a few minutes)" >&2
    source=$(mktemp -d "$PWD/.tools/release-XXXXXX")
    trap 'rm -rf "$source"' EXIT
    git archive --format=tar "$commit" | tar -x -C "$source"
    mkdir "$source/.tools"
    find "$PWD/.tools" -maxdepth 1 -name 'esbuild-*' -exec ln -s {} "$source/.tools/" \;
    (
        cd "$source"
        bash "$(ls hack/embedded.sh hack/shim.sh 2>/dev/null)" # the release embeds its own shim and containerd; the script was renamed in 0.4
        go build -ldflags "-s -w -X shoal/cli.version=${commit:0:7}" -o bin/peer ./cli/peer
    ) >&2 9>&-
    mv "$source/bin/peer" "$peer"
fi
echo "$peer"
