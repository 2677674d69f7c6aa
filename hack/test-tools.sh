#!/usr/bin/env bash
# Builds the binaries that tests start. Each test also builds what it needs, so one package can be tested alone; the suite calls this first so
# that no compiler runs beside a test that depends on time. `hack/test-tools.sh --all` builds all releases, not only the last.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ "$(git rev-parse --is-shallow-repository 2>/dev/null)" = true ]; then
    echo "test: fetching git's history, from which the upgrade tests build the releases"
    git fetch --quiet --unshallow || echo "test: this clone is shallow, and its history could not be fetched" >&2
fi
bash hack/npm.sh >/dev/null
bash hack/npm.sh oidc >/dev/null
bash hack/registry-tools.sh crane conformance >/dev/null
bash hack/debian-root.sh
bash hack/docker.sh
bash hack/test-runtime.sh
# No timeout: with a cold build cache these builds take longer than the ten minutes after which `go test` kills a test binary.
releases=last
if [ "${1:-}" = --all ]; then releases=all; fi
go test -vet=off -count=1 -timeout 0 -run '^$' ./e2e -build-releases $releases # its TestMain builds the peer, kubectl and the test workloads
go test -vet=off -count=1 -timeout 0 -run '^TestBuild$' ./internal/testkit/s3server
