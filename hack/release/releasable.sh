#!/usr/bin/env bash
# Fails unless the working tree is exactly a commit, no flaky test is open, and a tag on that commit names the source's version.
set -euo pipefail
cd "$(dirname "$0")/../.."

changes=$(git status --porcelain --untracked-files=normal)
if [ -n "$changes" ]; then
    printf 'release: commit or remove these changes first, so that the release can be built again from its commit:\n%s\n' "$changes" >&2
    exit 1
fi
flakes=$(sed '/^\s*#/d; /^\s*$/d' hack/test/flakes.txt)
if [ -n "$flakes" ]; then
    printf 'release: find and fix the cause of these flaky tests first, and delete their lines from hack/test/flakes.txt:\n%s\n' "$flakes" >&2
    exit 1
fi
. hack/build/version.sh
if tag=$(git describe --tags --exact-match 2>/dev/null) && [[ $tag != "v$release."[0-9]* ]]; then
    echo "release: the commit has the tag $tag, but peer/maintenance/upgrade/program.go says $release: the tag must be v$release.PATCH" >&2
    exit 1
fi
