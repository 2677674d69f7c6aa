# shellcheck shell=bash
# Sourced by the scripts that run `go test`: records each run's output and exit status, and judges them.
# A run passes only if every package reported a result, and no test failed or was skipped. internal/testkit/suite has the rules.

. hack/flags.sh

# Every run draws the same inputs; hack/test/search.sh draws others. Rapid's own files of failures would make the next run differ.
export RAPID_SEED=1 RAPID_NOFAILFILE=true
export SHOAL_SHARED_DISK=true # see diskspace.Basis

# with_seed SEED COMMAND... gives the tests of a command another seed.
with_seed() { RAPID_SEED=$1 SHOAL_SIM_FRESH=2 SHOAL_SIM_SEEDS=$1-$1 SHOAL_FLEET_SEEDS=$1-$1 "${@:2}"; }

# lab_width prints how many labs may run at once. Three saturate two cores; more only slow each other down.
lab_width() { fitting "$(($(nproc) < 2 ? 3 : 3 * $(nproc) / 2))" 3072; }

# begin NAME creates the directory for the logs, which `verdict` removes only if no test has failed.
begin() {
    name=$1
    logs=$(mktemp -d "${TMPDIR:-/tmp}/shoal-$name.XXXXXX")
    passed_before=/dev/null
    suite=$PWD/.tools/suite
    mkdir -p "$cache"
    go build -o "$suite" ./internal/testkit/suite
    go list -deps -test ./... >/dev/null # downloads the modules in parallel, which `compiling` would not
}

# resume leaves out the packages and end-to-end tests that have passed with exactly this source, until a run has passed as a whole.
resume() {
    local source
    source=$({ git rev-parse 'HEAD^{tree}' && git diff HEAD && git ls-files -z --others --exclude-standard | xargs -0r sha256sum; } | sha256sum)
    passed_before=$cache/passed-${source:0:16}
    touch "$passed_before"
    if [ -s "$passed_before" ]; then
        echo "$name: resuming; $(wc -l <"$passed_before") packages and tests have passed before. To start over, delete $passed_before"
    fi
}

# remember_passes records this run's results for `resume`. A package with a skipped test has not passed.
remember_passes() {
    local log
    [ -f "$passed_before" ] || return 0
    for log in "$logs"/*.log; do
        [ -e "$log" ] && [[ $log != */planted-bugs.log && $log != */seed-*.log ]] || continue
        "$suite" passed "$log" >>"$passed_before"
    done
}

# all_packages lists the packages to test. peer-shim and peer-runc need cgo; the tests of runtime/containerd build and run them.
all_packages() { go list ./... | grep -vE '^shoal/(cli/peer-(shim|runc)|runtime/(shim|oci)/)'; }

# quick_packages PACKAGE... lists those whose tests compile in a minute or two, because they need neither Kubernetes' API types nor
# embedded files. The tests of internal/testkit run the compiler themselves.
quick_packages() {
    go list -test -f '{{.ImportPath}} {{join .Deps " "}} ' "$@" |
        awk '$1 ~ /\.test$/ && !/ (k8s\.io\/api\/core\/v1|shoal\/[^ ]*\/(embedded|page)) / && $1 !~ /^shoal\/internal\/testkit\// { sub(/\.test$/, "", $1); print $1 }'
}

# compile ARGS... compiles packages and their tests, so that no compiler competes with a cluster.
compile() { compiling go list -export -test "$@" >/dev/null; }

# record LABEL COMMAND... runs a command that reports like `go test -v`, keeps its output and exit status, and prints its results as they come.
record() {
    local run=$logs/$1
    shift
    touch "$run.packages"
    env | grep -E '^(RAPID_SEED|SHOAL_(SIM|FLEET)_[A-Z]+)=' >"$run.env" # for a retry
    {
        local code=0
        "$@" 2>&1 || code=$?
        echo "$code" >"$run.status"
    } | tee "$run.log" | { grep --line-buffered -aE '^(FAIL|ok|panic:|suite:)|^--- (FAIL|SKIP)' || true; }
}

# go_test LABEL ARGS... runs `go test`. Arguments that begin with shoal/ are the packages that must report a result.
# With $only_fast, the tests that have a line in hack/test/tiers.txt are left out.
# No result comes from Go's cache, which does not see the binaries that a test builds.
# Nothing is vetted here: the linter runs all of vet's analyzers.
# The binaries that tests build never use cgo, also if the tests do for the race detector.
# Linkers run beside tests, so they get a lower priority if this user may raise the tests' priority again.
go_test() {
    local label=$1 args=() lower=0
    shift
    mapfile -t args < <(printf '%s\n' "$@" | grep -vxFf "$passed_before")
    printf '%s\n' "${args[@]}" | grep '^shoal/' | sort -u >"$logs/packages-$label" || return 0 # all have passed before
    mv "$logs/packages-$label" "$logs/$label.packages"
    if [ -z "$(nice -n -1 true 2>&1)" ]; then lower=5; fi
    record "$label" compiling nice -n "$lower" go test -vet=off -count=1 -timeout 85m -v \
        -exec "env -u extra_jobs -u only_fast -u GOGC -u GOMEMLIMIT -u GOMAXPROCS CGO_ENABLED=0 nice -n -$lower '$suite' measure ${only_fast:+-fast '$PWD'}" "${args[@]}"
}

# verdict [-retry] prints the summary, and returns 1 unless the run has passed.
verdict() {
    "$suite" verdict -name "$name" -seconds "$SECONDS" "$@" "$logs" || return 1
    [ "$passed_before" = /dev/null ] || rm "$passed_before"
}
