#!/usr/bin/env bash
# Runs the fast tests that need no privileges, as any user. `hack/test/check.sh --race` adds the race detector, which needs a C compiler.
set -euo pipefail
cd "$(dirname "$0")/../.."
export CGO_ENABLED=0
mode=check flags=()
if [ "${1:-}" = --race ]; then
    CGO_ENABLED=1 mode=race flags=(-race)
    export SHOAL_TIMEOUT_SCALE=5
fi
. hack/test/gotest.sh

bash hack/build/console.sh
packages=$(all_packages | grep -vxFf <(sed -n 's|^\([a-z][^ ]*\).*|shoal/\1|p' hack/test/privileged.txt))
compile "${flags[@]}" $packages
begin $mode
only_fast=true go_test $mode "${flags[@]}" $packages
verdict
