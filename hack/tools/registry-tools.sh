#!/usr/bin/env bash
# Prints the paths of the public tools with which the registry is tested, and builds them the first time: hack/tools/registry-tools.sh crane conformance
set -euo pipefail
cd "$(dirname "$0")/../.."
for tool in "$@"; do
    case $tool in
    crane) bash hack/tools/tool.sh github.com/google/go-containerregistry/cmd/crane v0.21.6 crane ;;
    conformance) bash hack/tools/tool.sh github.com/opencontainers/distribution-spec/conformance v0.0.0-20260831232431-97274622c111 ;;
    *)
        echo "registry-tools: unknown tool $tool" >&2
        exit 2
        ;;
    esac
done
