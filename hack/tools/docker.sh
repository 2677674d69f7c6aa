#!/usr/bin/env bash
# Prints the directory with Debian's Docker and conda-forge's Docker Compose, the oracle of TestComposeAgreesWithDocker. The first call unpacks
# them into the cache: installing the packages would start a daemon on this machine, and change its firewall.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh
. hack/tools/apt.sh
compose_version=5.5.1
into=$cache/docker-$(cat hack/tools/docker.sh /etc/os-release | sha256sum | cut -c 1-12)
echo "$into"
exec >&2
lock_cache docker
if [ -x "$into/docker-compose" ]; then
    exit 0
fi
if ! command -v micromamba >/dev/null; then
    echo "docker: micromamba is needed to get Docker Compose $compose_version from conda-forge; see https://mamba.readthedocs.io" >&2
    exit 1
fi
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
packages=(docker.io containerd runc iptables libip4tc2 libip6tc2 libxtables12 libnfnetlink0 libnetfilter-conntrack3 libdevmapper1.02.1)
unpack_packages "$into/root" "${packages[@]}"
ln -sf xtables-nft-multi "$into/root/usr/sbin/iptables"
micromamba create --quiet --yes --no-deps --prefix "$scratch/conda" --override-channels -c conda-forge docker-compose=$compose_version >/dev/null
# Last, because it marks the directory as complete.
install "$(find "$scratch/conda" -type f -name docker-compose -size +1M -print -quit)" "$into/docker-compose"
