#!/usr/bin/env bash
# Prints where a tool of the build stands: hack/tool.sh PACKAGE VERSION. The first call builds it from the Go module proxy into .tools;
# others that come meanwhile wait for it.
set -euo pipefail
cd "$(dirname "$0")/.."
. hack/flags.sh
package=$1 version=$2
name=$(basename "$package")
tool=.tools/$name-$version
if [ ! -x "$tool" ]; then
    mkdir -p .tools
    exec 9>".tools/$name.lock"
    flock 9
fi
if [ ! -x "$tool" ]; then
    echo "building $name $version (once, some minutes)" >&2
    CGO_ENABLED=0 GOBIN="$PWD/.tools/new-$name" with_memory go install "$package@$version" 9>&-
    mv ".tools/new-$name/$name" "$tool"
    rmdir ".tools/new-$name"
fi
echo "$PWD/$tool"
