#!/usr/bin/env bash
# The two vulnerability checks of `just release`:
#   hack/release/scan.sh go                 before the build: refuses a Go version with known vulnerabilities
#   hack/release/scan.sh binaries [ARCH…]   after it: scans all binaries
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ "${SHOAL_SKIP_SCAN:-}" = true ]; then
    echo "release: warning: SHOAL_SKIP_SCAN is set, so this release is not scanned for vulnerabilities" >&2
    exit 0
fi
case ${1:-} in
go) exec bash hack/release/govulncheck.sh --go ;;
binaries) exec bash hack/release/vuln.sh "${@:2}" ;;
*) echo "usage: hack/release/scan.sh go | binaries [ARCH…]" >&2 && exit 2 ;;
esac
