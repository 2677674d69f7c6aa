#!/usr/bin/env bash
# Runs upstream's conformance specs on a lab of three peers; e2e/conformance has the flags. hack/tools/conformance-suite.sh builds them. With --gateway it is the suite
# of the Gateway API.
set -euo pipefail
cd "$(dirname "$0")/../.."

bash hack/tools/setup.sh curl netcat-openbsd bind9-dnsutils dnsmasq-base iperf wget xfsprogs
tools=.tools/conformance
if [[ " $* " == *" --gateway "* ]]; then
    mkdir -p "$tools"
    cp go.mod "$tools/go.mod" # see hack/tools/conformance-suite.sh
    touch "$tools/go.sum"
    sort -u go.sum "$tools/go.sum" -o "$tools/go.sum"
    flags=(-mod=mod "-modfile=$tools/go.mod")
    go get "-modfile=$tools/go.mod" sigs.k8s.io/gateway-api/conformance@"$(go list -m -f '{{.Version}}' sigs.k8s.io/gateway-api)"
    go test -c -vet=off "${flags[@]}" -o "$tools/gateway.test" sigs.k8s.io/gateway-api/conformance
    go build "${flags[@]}" -o "$tools/echo-basic" sigs.k8s.io/gateway-api/conformance/echo-basic
    go build -o "$tools/conformance" ./e2e/conformance
    exec "$tools/conformance" "$@"
fi
bash hack/tools/conformance-suite.sh
bash hack/tools/sidecars.sh
export PATH="$PWD/$tools/handlers:$PATH"
exec "$tools/conformance" --source "$(go list -m -f '{{.Dir}}' k8s.io/kubernetes)" "$@"
