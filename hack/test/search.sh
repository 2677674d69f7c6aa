#!/usr/bin/env bash
# Runs the tests that draw their inputs with a fresh seed, and adds each failure to hack/test/seeds.txt.
#   hack/test/search.sh [--rounds N] [--seed N] [PACKAGE...]
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/test/gotest.sh

rounds=1
seed=$((1 + RANDOM * 32768 + RANDOM))
while [[ ${1:-} == -* ]]; do
    [[ "$1 ${2:-}" =~ ^--(rounds|seed)\ [1-9][0-9]{0,17}$ ]] || { echo "usage: just search [--rounds N] [--seed N] [PACKAGE...]" >&2 && exit 2; }
    declare "${1#--}=$2"
    shift 2
done
if [ $# -gt 0 ]; then
    packages=$(go list "$@")
else
    packages=$(go list -f '{{.ImportPath}} {{join .TestImports " "}} {{join .XTestImports " "}} ' ./... |
        awk '$1 != "shoal/e2e" && /^shoal\/sim\/(fleet|model) | (pgregory.net\/rapid|shoal\/internal\/testkit\/testseed) / { print $1 }')
    bash hack/test/downloads.sh fast
fi

begin search
for ((; rounds > 0; rounds--, seed++)); do
    echo "search: seed $seed"
    with_seed "$seed" go_test "seed-$seed" $packages
    "$suite" failed "$logs/seed-$seed.log" | while read -r found; do
        grep -qxF "$found $seed" hack/test/seeds.txt || echo "$found $seed" >>hack/test/seeds.txt
        echo "search: hack/test/seeds.txt has $found $seed; commit that line with the fix"
    done
done
verdict
