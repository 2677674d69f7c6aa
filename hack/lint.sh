#!/usr/bin/env bash
# Runs the linter, at the version named here, and checks the types of the page.
set -euo pipefail
cd "$(dirname "$0")/.."
. hack/flags.sh

tool=$(phase linter bash hack/tool.sh github.com/golangci/golangci-lint/v2/cmd/golangci-lint v2.15.0)
bash hack/lines.sh
bash hack/console.sh --check
export CGO_ENABLED=0
packages=$(go list -f './{{slice .ImportPath 6}}' ./... | grep -vE '^./cli/peer-(shim|runc)')
echo "lint: compiling all packages; the first time takes about 20 minutes on two cores"
phase dependencies with_memory go list -export -test $packages >/dev/null
echo "lint: analysing"
phase lint with_memory "$tool" run $packages
# peer-shim and peer-runc need cgo. With the tags of their build, their dependencies are compiled already.
CGO_ENABLED=1 phase lint-cgo with_memory "$tool" run --build-tags "${cgo_tags// /,}" ./cli/peer-shim/... ./cli/peer-runc/...
