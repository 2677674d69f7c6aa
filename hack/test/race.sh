#!/usr/bin/env bash
# Runs the tests of all packages under the race detector, and then a lab whose peers are built with it (root).
#   hack/test/race.sh [packages | lab]
set -euo pipefail
cd "$(dirname "$0")/../.."
export CGO_ENABLED=0
export SHOAL_TIMEOUT_SCALE=5 # the race detector slows tests down
. hack/test/gotest.sh

case "$*" in
"" | packages | lab) parts=${1:-packages,lab} ;;
*) echo "usage: hack/test/race.sh [packages | lab]" >&2 && exit 2 ;;
esac

# The tests of e2e only drive other processes.
packages() {
    local packages
    packages=$(all_packages | grep -vx shoal/e2e)
    phase tools bash hack/test/build-all.sh fast
    CGO_ENABLED=1 phase compile compile -race $packages
    CGO_ENABLED=1 go_test packages -race $packages
}

# A peer continues after a race, and the lab kills its peers, so only the detector's reports count as evidence.
lab() {
    local code=0
    CGO_ENABLED=1 phase peer compiling go build -race -ldflags "-s -w" -o .tools/race/peer ./cli/peer
    GORACE="log_path=$logs/report" .tools/race/peer lab --guests 1 --once || code=$?
    if compgen -G "$logs/report.*" >/dev/null; then
        cat "$logs"/report.*
        code=66 # the detector's own exit status
    fi
    return "$code"
}

begin race
bash hack/test/downloads.sh fast
phase binaries bash hack/build/embedded.sh
if [[ $parts == *packages* ]]; then packages; fi
if [[ $parts == *lab* ]]; then record lab lab; fi
verdict
