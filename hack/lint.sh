#!/usr/bin/env bash
# Runs the linter, at the version named here, and checks the types of the page.
set -euo pipefail
cd "$(dirname "$0")/.."

tool=$(bash hack/tool.sh github.com/golangci/golangci-lint/v2/cmd/golangci-lint v2.15.0)
bash hack/lines.sh
bash hack/console.sh --check
# Other flags than those of all builds would have everything compiled anew.
export GOFLAGS=${GOFLAGS:--trimpath -buildvcs=false}
# peer-shim and peer-runc have C in them.
CGO_ENABLED=0 "$tool" run $(go list -f './{{slice .ImportPath 6}}' ./... | grep -vE '^./cli/peer-(shim|runc)')
CGO_ENABLED=1 "$tool" run ./cli/peer-shim/... ./cli/peer-runc/...
