#!/usr/bin/env bash
# Unpacks Debian's OpenSSH server into .tools/sshd, for the hosts of a lab. Installing the package would start an SSH server on this machine.
set -euo pipefail
cd "$(dirname "$0")/.."
into=.tools/sshd
if [ -x $into/usr/sbin/sshd ]; then
    exit 0
fi
package=$(mktemp -d)
trap 'rm -rf "$package"' EXIT
download() { (cd "$package" && apt-get download -qq -o APT::Sandbox::User=root openssh-server); }
download 2>/dev/null || { apt-get update -qq && download; }
libraries=$(dpkg-deb -f "$package"/*.deb Depends | grep -oE '\b(lib|zlib)[a-z0-9.+-]+')
# shellcheck disable=SC2086
bash hack/setup.sh $libraries
mkdir -p $into
dpkg-deb -x "$package"/*.deb $into
