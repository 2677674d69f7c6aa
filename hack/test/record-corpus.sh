#!/usr/bin/env bash
# Converts the Compose projects of cli/client/compose/testdata/corpus with each released client, and stores the results beside them:
# hack/test/record-corpus.sh [RELEASE...]. Run it without arguments after a change of the corpus. After a release, give the release its line here
# and in corpus_test.go, and name only that one: the results of the others then stay.
#
# Only the converter of each release is built, from git's history and with today's flags.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

declare -A commits=(
    [0.5]=2eadd9707088ea48c3c42d1d99458536de23069e
    [0.6]=5825ebf0e1907aac3b5f71e5b874fef32f747d9b
    [0.7]=e87ba6d27a0735d823511a6fdb3129898cf80764
)
for release; do
    if [ -z "${commits[$release]:-}" ]; then
        echo "record-corpus.sh: the release $release has no line in this script" >&2
        exit 2
    fi
done
package=cli/client/compose
corpus=$package/testdata/corpus
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/corpus"
cp "$corpus"/*.yaml "$work/corpus"
if [ $# -gt 0 ]; then
    cp "$corpus"/*.txt "$work/corpus"
fi
for release in ${*:-$(printf '%s\n' "${!commits[@]}" | sort -V)}; do
    source=$work/$release
    mkdir -p "$source/record"
    git archive --format=tar "${commits[$release]}" | tar -x -C "$source"
    cp "$package/corpus_projects_test.go" "$corpus/record_test.go" "$source/record"
    (cd "$source" && RELEASE=$release CORPUS=$work/corpus go test -vet=off -count=1 ./record)
done
rm -f "$corpus"/*.txt
cp "$work/corpus"/*.txt "$corpus"
