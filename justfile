# Everything a developer or CI does, by name. `just` alone lists it; where just is missing: npx -y rust-just@1.40 <recipe>.

export GOFLAGS := `bash -c '. hack/flags.sh && echo "$GOFLAGS"'`
export SHOAL_UNPACKED := `bash -c '. hack/flags.sh && echo "${SHOAL_UNPACKED:-}"'`
export CGO_ENABLED := "0"

version := `git describe --tags --always --dirty 2>/dev/null || echo dev`
ldflags := "-s -w -X shoal/cli.version=" + version

default:
    @just --list --unsorted

# three peers on this machine: real containers, raft, tunnel and VIPs; Ctrl-C ends it and leaves nothing behind (root)
lab *ARGS: (preflight "lab" ARGS) (setup "postgresql e2fsprogs") build
    bin/peer lab {{ARGS}}

# lint and every package that needs no privileges; any user, installs nothing
check:
    SHOAL_INSTALL=no bash hack/test/lint.sh
    SHOAL_INSTALL=no bash hack/test/check.sh

# the packages of `check` under the race detector; needs a C compiler, and the first run compiles all dependencies again
race:
    SHOAL_INSTALL=no bash hack/test/check.sh --race

# all packages, and the peers of one lab, under the race detector: `just race-all lab` for one part; run it before a release (root)
race-all *ARGS: preflight setup
    bash hack/test/race.sh {{ARGS}}

# the fast tier: every package, short simulations and a few labs; installs the Debian packages that it lists (root)
test *ARGS: preflight setup
    bash hack/test/run.sh {{ARGS}}

# the slow tier: the other labs and simulations; `--changed`: those that cover a change; `--minutes 30`: those that have waited longest (root)
test-slow *ARGS: preflight setup
    bash hack/test/run.sh --slow {{ARGS}}

# lint and all tiers, with the fleet's planted bugs; retries nothing; continues where it stopped; run it before a release (root)
test-all: preflight shim lint
    bash hack/test/run.sh --all

# repeats the tests that changed, or PACKAGE[:TEST]...: shuffled, with 1 and 16 threads, beside a CPU hog; after `just test` (root)
[positional-arguments]
stress *ARGS:
    bash hack/test/stress.sh "$@"

# the tests that draw their inputs, with a fresh seed: --rounds N, --seed N, PACKAGE...; each failure becomes a case of `just test` (root)
search *ARGS:
    bash hack/test/search.sh {{ARGS}}

# one end-to-end test, never from Go's cache: `just e2e TestThreePeers` (root)
e2e NAME: setup
    go test -vet=off -count=1 -timeout 1h -v -run '{{NAME}}' ./e2e

# whole clusters under failure, simulated from seeds, fixed and fresh ones; minutes
sim *ARGS:
    bash hack/test/sim.sh {{ARGS}}

# the same for hours, seed after seed: --for 2h; failing scenarios are minimized and saved in soak-failures; Ctrl-C ends it
soak *ARGS: build
    bin/peer sim soak {{ARGS}}

# whole peers under virtual time, a fleet per CPU, for hours: --for 2h --seed N --virtual 5m; what fails leaves its log in soak-failures
soak-fleet *ARGS:
    bash hack/test/soak-fleet.sh {{ARGS}}

# real processes under faults; minutes, or --for 2h; --seed N repeats the faults; `just robustness volumes` for an hour of those (root)
robustness *ARGS: build
    bash hack/tools/setup.sh postgresql e2fsprogs
    go run ./e2e/robustness {{ARGS}}

# random edits, deployments, undos and outages of a Compose app: the sequences of CI, --for 20m, or --seed N --steps N (root)
[positional-arguments]
lifecycle *ARGS: setup shim
    bash hack/test/lifecycle.sh "$@"

# upstream's conformance specs on three peers: --focus '\[sig-apps\]', --kill-every 2m; all take long (root)
[positional-arguments]
conformance *ARGS: build
    bash hack/test/conformance.sh "$@"

# the conformance suite of the OCI distribution specification against the registry of three peers (root)
oci-conformance: setup shim
    go test -vet=off -count=1 -timeout 1h -v -run '^TestRegistry$/^conformance$' ./e2e

# booted Debian hosts: install, reboot, power cut, upgrade, purge; by KVM in minutes, emulated in hours; `just machines steps` (root)
[positional-arguments]
machines *ARGS: build
    bash hack/test/machines.sh "$@"

# public products, compiled, installed and used on real peers; `just operators velero` for one (root)
operators ONLY="": setup shim
    bash hack/tools/setup.sh git postgresql redis-tools
    go test -tags operators -timeout 3h -v -run '^TestOperators$/{{ONLY}}' ./e2e

# `peer migrate check` against kube-apiserver and etcd from $PATH, filled with each subdirectory of manifests in DIR, and then a lab (root)
migration DIR: setup shim
    SHOAL_MANIFESTS="$(realpath '{{DIR}}')" go test -tags operators -timeout 1h -v -run '^TestMigrationFromUpstream$' ./e2e

# converts each subdirectory of DIR that has a Compose file, and gives the objects to an API server
compose DIR:
    #!/usr/bin/env bash
    set -euo pipefail
    export SHOAL_COMPOSE="$(realpath '{{DIR}}')" SHOAL_CONVERTED="$(mktemp -d)"
    trap 'rm -rf "$SHOAL_CONVERTED"' EXIT
    go test -count=1 -v -run '^TestProjects$' ./cli/client/compose
    go test -count=1 -v -run '^TestConvertedProjects$' ./e2e/releases

# fuzzes the parsers of peer messages and files; `just fuzz 1m` for a minute each
fuzz TIME="5s":
    bash hack/test/fuzz.sh {{TIME}}

# regenerate docs/cli.md and docs/settings.md from the help texts
reference:
    go test -vet=off -count=1 ./cli -run TestReferenceIsCurrent -rewrite
    go test -vet=off -count=1 ./cli/client/compose -run TestSchemaIsCurrent -rewrite
    go test -vet=off -count=1 ./docs -run TestProblemTablesAreCurrent -rewrite

# the linter with the import rules of ARCHITECTURE.md
lint: setup
    bash hack/test/lint.sh

# the results of docs/benchmarks.md, as ratios measured in one run (root)
bench *ARGS: build
    bash hack/tools/setup.sh wrk nghttp2-client postgresql sqlite3
    bash hack/tools/references.sh
    ln -sf "$(bash hack/tools/visitor.sh)" .tools/references/visitor.tar
    docker=$(bash hack/tools/docker.sh) && ln -sfn "$docker" .tools/references/docker || echo "bench: the benchmark app cannot run"
    bash hack/tools/kubernetes.sh || echo "bench: the benchmark kubernetes cannot run"
    go build -ldflags "-s -w" -o bin/ ./sim/bench/etcdref ./sim/bench/storeref ./sim/bench/h3load ./sim/bench/hollow ./sim/bench/sickhosts ./sim/bench/pageload github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2
    go test -c -ldflags "-s -w" -o bin/peerbench ./peer/leader/datashard
    go test -c -ldflags "-s -w" -o bin/serverbench ./peer
    go test -c -ldflags "-s -w" -o bin/policybench ./mesh/policy
    go test -c -ldflags "-s -w" -o bin/meshbench ./mesh
    bin/peer bench {{ARGS}}

# bin/peer, with the other binaries embedded
build: setup shim
    @echo "build: compiling the peer; the README says how long the first build takes"
    bash -c '. hack/flags.sh && phase peer compiling go build -ldflags "{{ldflags}}" -o bin/ ./cli/peer'

# builds and installs it on this host: the binary, its man pages and completion, and a systemd unit (root)
install: build
    #!/usr/bin/env bash
    set -euo pipefail
    staged=$(mktemp -d)
    trap 'rm -rf "$staged"' EXIT
    bash hack/release/stage.sh bin/peer "$staged"
    sh "$staged/install.sh"

# in dist: .deb, .rpm and .tar.gz for amd64 and arm64 or those named, and the client for macOS, Windows and Linux; the first run compiles for long (root)
package *ARCH: build
    bash hack/tools/setup.sh zip
    bash hack/release/package.sh "{{ldflags}}" {{ARCH}}

# the same from a clean commit, scanned for vulnerabilities, with SBOMs, third-party notices and the LGPL libraries' source; on Debian (root)
release *ARCH: releasable build
    bash hack/tools/setup.sh zip unzip
    bash hack/release/scan.sh binaries {{ARCH}}
    bash hack/release/package.sh --release "{{ldflags}}" {{ARCH}}

[private]
releasable:
    @bash hack/release/releasable.sh
    @bash hack/release/scan.sh go

# govulncheck on every binary of `just package`, embedded ones included; fails without its database
vuln *ARCH: setup
    bash hack/release/vuln.sh {{ARCH}}

# all binaries for arm64, run under emulation where possible; the first build compiles for long (root)
arm64: setup
    bash hack/build/peer.sh arm64 "{{ldflags}}"
    bash hack/test/emulate.sh arm64

# the binaries that run beside the peer (shim and OCI runtime; container daemon; Helm; gateway), compressed for embedding
shim: setup
    go list -e -deps ./cli/peer ./cli/peer-* >/dev/null # downloads the modules in parallel, which the build would not
    bash -c '. hack/flags.sh && phase binaries bash hack/build/embedded.sh'

# whether this machine can run labs
preflight *ARGS:
    @bash hack/test/preflight.sh {{ARGS}}

# the Debian packages that building and testing need, only if missing
setup *PACKAGES:
    bash hack/tools/setup.sh {{PACKAGES}}

# remove what was built
clean:
    rm -rf bin .tools
