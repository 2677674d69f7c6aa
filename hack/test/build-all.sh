#!/usr/bin/env bash
# Builds the binaries that the tests of some tiers start: hack/test/build-all.sh fast,slow,full. Each test also builds what it needs, so one package
# can be tested alone; the suite calls this first so that no compiler runs beside a cluster.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

bash hack/test/build-runtime.sh
bash hack/tools/s3server.sh >/dev/null
releases=
if [[ $1 == *slow* ]]; then
    releases=last
    bash hack/tools/registry-tools.sh crane conformance >/dev/null
    bash hack/tools/nfpm.sh >/dev/null
fi
if [[ $1 == *full* ]]; then releases=all; fi
mkdir -p .tools/e2e
bash hack/test/build-package.sh e2e .tools/e2e/e2e.test -build-releases="$releases"
bash hack/test/build-dist.sh e2e-version-under-test >/dev/null
