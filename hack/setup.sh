#!/usr/bin/env bash
# Installs the Debian packages that building and testing need, and those named as arguments; only what is missing.
# With SHOAL_INSTALL=no it names the missing packages and fails instead.
set -euo pipefail

packages=(gcc libc6-dev libseccomp-dev pkg-config zstd xz-utils bzip2 iproute2 nftables procps busybox-static "$@")
if ! command -v dpkg-query >/dev/null; then
    echo "setup: this is not Debian, so nothing is installed; the equivalents of these packages are needed: ${packages[*]}" >&2
    exit 0
fi
missing=()
for package in "${packages[@]}"; do
    dpkg-query -W -f='${Status}' "$package" 2>/dev/null | grep -q 'install ok installed' || missing+=("$package")
done
if ! command -v go >/dev/null; then
    echo "setup: Go 1.26 or newer is needed and was not found in PATH; see https://go.dev/doc/install" >&2
    exit 1
fi
if [ ${#missing[@]} -eq 0 ]; then
    exit 0
fi
if [ "$(id -u)" != 0 ] || [ "${SHOAL_INSTALL:-}" = no ]; then
    echo "setup: these packages are missing; install them with: sudo apt-get install ${missing[*]}" >&2
    exit 1
fi
echo "setup: installing ${missing[*]}"
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
