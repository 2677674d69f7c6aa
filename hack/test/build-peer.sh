#!/usr/bin/env bash
# Builds the peer that whole-cluster tests start, .tools/e2e/peer, once for all packages: it is the largest program to link. Its version is the
# one that e2e looks for.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

bash hack/build/embedded.sh
mkdir -p .tools/e2e
exec 9>.tools/e2e/lock # packages are tested beside each other
flock 9
CGO_ENABLED=0 compiling go build -ldflags "-s -w -X shoal/cli.version=e2e-version-under-test" -o .tools/e2e/peer ./cli/peer
