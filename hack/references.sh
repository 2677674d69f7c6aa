#!/usr/bin/env bash
# Fetches the programs that `just bench` measures the gateway, pods and the registry against, as Debian has them, into .tools/references.
# They are not installed: none of them starts automatically, or takes a port.
set -euo pipefail
cd "$(dirname "$0")/.."
into=.tools/references
if [ -x $into/usr/sbin/nginx ] && [ -x $into/usr/bin/caddy ] && [ -x $into/usr/sbin/runc ] && [ -x $into/usr/bin/docker-registry ]; then
    exit 0
fi
bash hack/setup.sh libpcre2-8-0 libssl3 libcrypt1 zlib1g libseccomp2 # what nginx and runc link
mkdir -p $into
packages=$(mktemp -d)
trap 'rm -rf "$packages"' EXIT
echo "bench: fetching nginx, caddy, runc and docker-registry"
(cd "$packages" && apt-get download -qq -o APT::Sandbox::User=root nginx caddy runc docker-registry)
for package in "$packages"/*.deb; do
    dpkg-deb -x "$package" $into
done
