#!/usr/bin/env bash
# Runs what hack/build/peer.sh has built for arm64 under emulation, as far as that carries: everything but what needs a kernel of its own.
set -euo pipefail
cd "$(dirname "$0")/../.."
bash hack/tools/setup.sh qemu-user-static

says() { # WANTED PROGRAM ARGUMENT…
    local wanted=$1 out
    shift
    out=$(qemu-aarch64-static "bin/arm64/$@" 2>&1) || true
    if ! grep -qF -- "$wanted" <<<"$out"; then
        printf 'emulate: %s should say "%s", and says:\n%s\n' "$*" "$wanted" "$out" >&2
        exit 1
    fi
    echo "emulate: $* says $wanted"
}
says linux/arm64 peer version
says simulated peer sim run clock_jump
says "runc version" peer-runc --version
says SCMP_ARCH_AARCH64 peer-runc features
says "flag needs an argument" peer-containerd -address
says "a kubeconfig as its only argument" peer-charts
says "--socket PATH is needed" peer-gateway
says "it is started by a peer" peer-volumes
