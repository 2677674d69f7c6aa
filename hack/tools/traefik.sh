#!/usr/bin/env bash
# Prints the path of conda-forge's Traefik, the oracle of TestConversionAgreesWithTraefik and a reference of `just bench`. Its go.mod has
# replacements, so `go install` cannot build it.
set -euo pipefail
cd "$(dirname "$0")/../.."
if ! command -v micromamba >/dev/null; then
    echo "traefik: micromamba is needed to get Traefik from conda-forge; see https://mamba.readthedocs.io" >&2
    exit 1
fi
bash hack/tools/tool.sh github.com/traefik/traefik/v3/cmd/traefik v3.7.1 traefik
