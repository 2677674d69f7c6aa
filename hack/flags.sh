# shellcheck shell=bash
# The flags of every Go build; source this file before you call `go`. They are part of the build cache's key, so other flags compile
# everything again.
#   -trimpath        keeps local paths out of binaries, and lets checkouts share one cache
#   -buildvcs=false  keeps a commit from invalidating every link
#   -dwarf=false     skips debug information, which every link strips
export GOFLAGS="-trimpath -buildvcs=false -gcflags=all=-dwarf=false"
# Without cgo the peer is static and a quarter smaller.
export CGO_ENABLED=${CGO_ENABLED:-0}
# peer-shim and peer-runc need cgo, and are linked statically.
cgo_tags="seccomp static_build no_systemd osusergo netgo"

# Tools and released peers are shared by all checkouts. Each entry's name has its version, so none is ever stale.
cache=${SHOAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/shoal}
# hack/tools/setup.sh unpacks servers here instead of installing them. Labs and tests look for them below this directory.
if command -v apt-get >/dev/null; then
    SHOAL_UNPACKED=$cache/unpacked-$(. /etc/os-release && echo "$ID${VERSION_ID:-}")
    export SHOAL_UNPACKED
fi

# free_memory prints the MiB that new processes can use, within the limit of a container. $SHOAL_MEMORY_MIB replaces the measurement.
free_memory() {
    if [ -n "${SHOAL_MEMORY_MIB:-}" ]; then
        echo "$SHOAL_MEMORY_MIB"
    elif [ -r /proc/meminfo ]; then
        { cat /proc/meminfo /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null || true; } |
            awk '$1 == "MemAvailable:" { mib = $2 / 1024 } /^[0-9]+$/ && $1 / 1048576 < mib { mib = $1 / 1048576 } END { printf "%d\n", mib }'
    else
        echo $(($(sysctl -n hw.memsize) >> 21)) # half of a Mac's memory
    fi
}

# fitting WANTED MIB prints how many of so many processes of that size fit into the free memory; at least one.
fitting() {
    local fit=$(($(free_memory) / $2))
    echo $((fit < 1 ? 1 : fit < $1 ? fit : $1))
}

# compiling COMMAND... runs as many of Go's compilers and linkers as the cores and the memory allow; the largest linker takes 3 GiB. They
# need an eighth less CPU, because they collect garbage only above that size, and up to four cores each takes one. No such setting is part of
# the build cache's key. Tests run with Go's defaults. $extra_jobs adds jobs for tests that mostly wait.
compiling() {
    local cores threads
    cores=$(getconf _NPROCESSORS_ONLN)
    if command -v nproc >/dev/null; then cores=$(nproc); fi # it knows the CPU affinity, but macOS lacks it
    threads=$((cores <= 4 ? 1 : cores))
    GOGC=off GOMEMLIMIT=3500MiB GOMAXPROCS=$threads GOFLAGS="$GOFLAGS -p=$(fitting "$((cores + ${extra_jobs:-0}))" 3072)" "$@"
}

# lock_cache NAME waits until no other process fills that entry of the cache. The lock is descriptor 9.
lock_cache() {
    mkdir -p "$cache"
    exec 9>"$cache/$1.lock"
    flock 9
}

# phase NAME COMMAND... runs a command, and prints its wall and CPU time.
phase() {
    local TIMEFORMAT="phase $1: %0lR wall, %0lU user, %0lS system"
    shift
    time "$@"
}
