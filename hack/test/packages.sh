#!/usr/bin/env bash
# Installs the Debian packages that the tests of some tiers need: hack/test/packages.sh fast,slow,full.
set -euo pipefail
cd "$(dirname "$0")/../.."

needs=(
    groff-base                          # man pages
    e2fsprogs xfsprogs mount postgresql # volumes
    containernetworking-plugins         # chained CNI plugins
    iptables                            # the host's firewall; it has no daemon
    apparmor                            # the parser of the default profile
    nginx                               # the oracle for the order of Ingress paths
    dnsmasq-base tinyproxy-bin          # stub domains, HTTP proxy
    openssh-client buildah redis-tools sqlite3 # peer setup and peer up
    curl openssl                        # the manual's CI job and tutorials
)
if [ "$(uname -m)" = x86_64 ]; then needs+=(user-mode-linux secilc); fi # cgroup v2 and SELinux; Debian has this kernel only for x86
if [[ $1 == *slow* ]]; then needs+=(rpm chromium skopeo); fi             # packages, the web UI, the registry
echo "test: needs these Debian packages, and gets those that are missing: ${needs[*]}"
bash hack/tools/setup.sh "${needs[@]}"
