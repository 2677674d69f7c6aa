#!/usr/bin/env bash
# Runs the linter, at the version named here, and checks the types of the page.
set -euo pipefail
cd "$(dirname "$0")/.."
. hack/flags.sh

tool=$(bash hack/tool.sh github.com/golangci/golangci-lint/v2/cmd/golangci-lint v2.15.0)
bash hack/lines.sh
bash hack/console.sh --check
# peer-shim and peer-runc have C in them.
CGO_ENABLED=0 "$tool" run $(go list -f './{{slice .ImportPath 6}}' ./... | grep -vE '^./cli/peer-(shim|runc)')
CGO_ENABLED=1 "$tool" run ./cli/peer-shim/... ./cli/peer-runc/...
