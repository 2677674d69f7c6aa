#!/usr/bin/env bash
# Builds the binaries that the tests of runtime/containerd and runtime/kubelet start. Go links only those whose sources have changed.
# `hack/test/build-runtime.sh DIR` also copies them to DIR, where a later build cannot change them under a running test.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

bash hack/build/embedded.sh --runtime
mkdir -p .tools/runtime
exec 8>bin/shim.lock # the lock of hack/build/embedded.sh
flock 8
CGO_ENABLED=0 compiling go build -ldflags "-s -w" -o .tools/runtime/ \
    ./runtime/containerd/testdata/probe github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2
if [ $# -gt 0 ]; then
    cp bin/peer-{shim,runc,containerd} .tools/runtime/{probe,containerd-shim-runc-v2} "$1"
fi
