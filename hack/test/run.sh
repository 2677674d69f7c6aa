#!/usr/bin/env bash
# Runs a tier of the suite, as root. docs/testing.md describes the tiers, and hack/test/gotest.sh decides whether a run has passed.
#   hack/test/run.sh [--turn N]                          the fast tier; with a turn, also that quarter of the slow tier
#   hack/test/run.sh --slow                              the slow tier
#   hack/test/run.sh --slow --minutes N                  the slow tests that have waited longest, as far as they end within N minutes
#   hack/test/run.sh --slow --changed [--minutes N]      the slow tests that cover a changed path
#   hack/test/run.sh --all                               all tiers, without retries; continues a run of the same source that did not pass
set -euo pipefail
shopt -s extglob
cd "$(dirname "$0")/../.."
export CGO_ENABLED=0
. hack/test/gotest.sh

tiers=slow selection=() retry=(-retry) until=0
case "$*" in
"") tiers=fast ;;
"--turn "[1-4]) tiers=fast,slow selection=(-turn "$2") ;;
--slow) ;;
"--slow --minutes "+([0-9])) selection=(-rotate "$cache/e2e-passes") until=$((EPOCHSECONDS + 60 * 10#$3)) ;;
"--slow --changed") selection=(-changed "$cache/gate-passes") ;;
"--slow --changed --minutes "+([0-9])) selection=(-changed "$cache/gate-passes") until=$((EPOCHSECONDS + 60 * 10#$4)) ;;
--all) tiers=fast,slow,full retry=() ;;
*) echo "usage: hack/test/run.sh [--turn 1..4 | --slow [--changed] [--minutes N] | --all]" >&2 && exit 2 ;;
esac
has() { [[ $tiers == *$1* ]]; }

if has fast; then phase downloads bash hack/test/downloads.sh "$tiers"; fi
if has full; then export SHOAL_FLEET_MEMBERSHIP=all SHOAL_FLEET_SICK=all SHOAL_FLEET_TENANT=all; fi
width=$(lab_width)

# in_background COMMAND... runs a command at low priority, in a process group that ends with this script.
in_background() {
    set -m
    (
        renice -n 10 -p $BASHPID >/dev/null
        "$@"
    ) &
    set +m
}

finish() {
    local job
    for job in $(jobs -p); do kill -- "-$job" 2>/dev/null || true; done
    remember_passes
}

build() {
    phase binaries bash hack/build/embedded.sh # first, because they change the packages that embed them
    phase compile compile $packages
    if has full; then compile -tags deliberatebugs shoal/sim/fleet; fi
    phase tools bash hack/test/build-all.sh "$tiers"
}

# in_time COMMAND... stops a command when the run's minutes are over. That is no failure: no test starts afterwards.
in_time() {
    local left=$((until - EPOCHSECONDS)) code=0
    if [ "$until" = 0 ]; then
        "$@"
    elif [ "$left" -gt 0 ]; then
        timeout --kill-after 10 "$left" "$@" & # it leads a process group, which `finish` ends
        wait $! || code=$?
        [ "$EPOCHSECONDS" -ge "$until" ] || return "$code"
    fi
}

# prepare_slow downloads and builds what the selected slow tests need.
prepare_slow() {
    local dir
    if grep -qv : <<<"$selected"; then # a lab
        phase downloads in_time bash hack/test/downloads.sh slow
        phase binaries in_time bash hack/build/embedded.sh
        phase tools in_time bash hack/test/build-all.sh slow
    fi
    for dir in $(sed -n 's/:.*//p' <<<"$selected" | sort -u); do
        phase compile in_time bash hack/test/build-package.sh "$dir" ".tools/tests/$dir.test"
    done
}

# Simulations run on virtual time, so they get the CPU that the other tests leave. The second run has planted bugs, which are in no other
# build: the fleet's checkers must find each.
simulate() {
    only_fast=true phase simulations go_test simulations $simulated
    if has full; then passed_before=/dev/null phase planted-bugs go_test planted-bugs -tags deliberatebugs shoal/sim/fleet -run TestDeliberateBugs; fi
}

replay_seeds() {
    local package test seed line=0
    while read -r -u 3 package test seed; do
        passed_before=/dev/null with_seed "$seed" go_test "seed-$((++line))" "$package" -run "^$test\$"
    done 3< <(grep '^shoal/' hack/test/seeds.txt)
}

begin "test-${tiers##*,}"
if has full; then resume; fi
trap finish EXIT
trap 'exit 130' INT TERM
selected=$("$suite" select -tiers "$tiers" -except "$passed_before" "${selection[@]}")
packages=$(all_packages)
simulated=$(grep -E '^shoal/(sim|placement)' <<<"$packages" | grep -vE '^shoal/sim/(lab|bench)')

if has fast; then
    # These tests depend on real time, and most wait more than they compute. The longest come first.
    longest='^shoal/(consensus|runtime/containerd|peer/api|e2e/robustness|cli)$'
    timed=$(grep -vxF -e "$simulated" -e shoal/e2e <<<"$packages")
    timed=$(grep -E "$longest" <<<"$timed" || true; grep -vE "$longest" <<<"$timed")
    quick=$(quick_packages $(grep -vE "$longest" <<<"$timed")) # go reports in order, so one long test would hold back all results
    echo "test: the packages that compile quickly run first, while the others compile"
    in_background build
    building=$!
    only_fast=true extra_jobs=1 phase quick go_test quick $quick
    wait "$building"
    export SHOAL_MEMORY_MIB=$(($(free_memory) / 2)) # two go commands now run large linkers
    in_background simulate
    only_fast=true extra_jobs=1 phase others go_test others $(grep -vxF "$quick" <<<"$timed")
    replay_seeds
elif [ -n "$selected" ]; then
    prepare_slow
fi
phase e2e record e2e "$suite" run -until "$until" -history "$cache/e2e-passes" -width "$width" $selected
wait
verdict "${retry[@]}"
