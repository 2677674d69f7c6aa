#!/usr/bin/env bash
# Repeats tests under load: hack/test/stress.sh [FLAG...] [PACKAGE[:TEST]...]. docs/testing.md has the rules, and --help the flags.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/test/gotest.sh

go build -o .tools/suite ./internal/testkit/suite
exec .tools/suite stress -width "$(lab_width)" "$@"
