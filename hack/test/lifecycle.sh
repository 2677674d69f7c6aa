#!/usr/bin/env bash
# Runs TestLifecycle: its scripted sequences, or [--seed N | --for DURATION] [--steps N] [--release COMMIT].
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

exec go test -vet=off -count=1 -timeout 0 -v -run '^TestLifecycle$' ./e2e -args "${@/#--/-lifecycle.}"
