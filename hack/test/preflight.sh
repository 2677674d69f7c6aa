#!/usr/bin/env bash
# Checks within a second that this machine can run labs, before `just lab` and `just test` spend many minutes on compiling.
# A peer checks its host more closely when it starts.
#   hack/test/preflight.sh lab [FLAG OF peer lab...] | hack/test/preflight.sh [test]
set -uo pipefail

dir=${TMPDIR:-/tmp}
remedy="TMPDIR selects another directory"
lab_gib=12 # three labs at once, and the linkers' files
build_gib=15
if [ "${1:-}" = lab ]; then
    remedy="--work-dir selects another directory"
    lab_gib=5
    build_gib=8
fi
while [ $# -gt 0 ]; do
    case $1 in
    --work-dir) dir=${2:-$dir} ;;
    --work-dir=?*) dir=${1#*=} ;;
    esac
    shift
done

lacks=()
# probe WHAT SCRIPT runs a script in throw-away namespaces.
probe() { unshare --net --mount bash -ec "$2" >/dev/null 2>&1 || lacks+=("$1"); }

# need_space GIB DIR REMEDY checks the disk of a directory, which need not exist yet.
need_space() {
    local path=$2 free
    until [ -e "$path" ]; do path=$(dirname "$path"); done
    free=$(df --output=avail --block-size=1M "$path" | tail -n 1)
    [ "$free" -ge $(($1 * 1024)) ] || lacks+=("$1 GiB of free space in $2, which has $((free)) MiB; $3")
}

check_disks() {
    local scratch go_cache
    if ! scratch=$(mktemp -d "$dir/shoal-probe.XXXXXX" 2>/dev/null); then
        lacks+=("a writable directory $dir; $remedy")
        return
    fi
    SCRATCH=$scratch probe "overlayfs on the file system of $dir; $remedy" \
        'cd "$SCRATCH"; mkdir l u w m; mount -t overlay probe -o lowerdir=l,upperdir=u,workdir=w m; touch m/file'
    SCRATCH=$scratch probe "permission to execute files in $dir; $remedy" 'cd "$SCRATCH"; echo "#!/bin/sh" >run; chmod +x run; ./run'
    rm -rf "$scratch"
    need_space "$lab_gib" "$dir" "$remedy"
    go_cache=$(go env GOCACHE 2>/dev/null)
    if [ -n "$go_cache" ] && [ ! -e "$(dirname "$0")/../../bin/peer-shim" ]; then # the first build
        need_space "$build_gib" "$go_cache" "GOCACHE selects another directory"
    fi
}

if [ "$(uname -s)" != Linux ]; then
    lacks+=("Linux")
elif [ "$(id -u)" != 0 ]; then
    lacks+=("root; run this command with sudo")
elif ! unshare --net --mount true 2>/dev/null; then
    lacks+=("permission to create namespaces; a container must be privileged")
else
    check_disks
    probe "writable cgroups" 'cd /sys/fs/cgroup/pids || cd /sys/fs/cgroup; rmdir "$(mktemp -d shoal-probe.XXXXXX)"'
    probe "WireGuard or /dev/net/tun" 'true <>/dev/net/tun || ip link add probe type wireguard'
    # hack/tools/setup.sh installs these two tools later.
    if command -v ip >/dev/null; then probe "veth pairs" 'ip link add probe0 type veth peer name probe1'; fi
    if command -v nft >/dev/null; then
        probe "nftables with NAT" 'nft "add table inet probe; add chain inet probe nat { type nat hook prerouting priority dstnat; }"'
    fi
fi
if [ ${#lacks[@]} -eq 0 ]; then
    exit 0
fi
{
    echo "A lab runs real containers, which cannot start here. It needs:"
    printf '  - %s\n' "${lacks[@]}"
    echo "On Linux, these run without privileges:"
    echo "  just check                   lint, and the tests that need no root"
    echo "  just build && bin/peer sim   simulated clusters under failure"
} >&2
exit 1
