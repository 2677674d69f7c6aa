#!/usr/bin/env bash
# Boots Debian hosts and does to them what people do to theirs; e2e/machines has the steps. What it needs is installed, and built, here (root).
set -euo pipefail
cd "$(dirname "$0")/../.."

bash hack/tools/setup.sh mmdebstrap arch-test qemu-user-static qemu-system-x86 qemu-system-arm nbdkit libfaketime e2fsprogs openssh-client
go build -o bin/ ./e2e/machines
exec bin/machines "$@"
