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
# hack/setup.sh unpacks servers here instead of installing them. Labs and tests look for them below this directory.
if command -v apt-get >/dev/null; then
    SHOAL_UNPACKED=$cache/unpacked-$(. /etc/os-release && echo "$ID${VERSION_ID:-}")
    export SHOAL_UNPACKED
fi

# compiling COMMAND... runs Go's compilers and linkers with an eighth less CPU: they collect garbage only above 4 GiB, and up to four cores
# each takes one. Neither setting is part of the build cache's key. Tests run with Go's defaults.
compiling() {
    local cores threads
    cores=$(getconf _NPROCESSORS_ONLN)
    if command -v nproc >/dev/null; then cores=$(nproc); fi # it knows the CPU affinity, but macOS lacks it
    threads=$((cores <= 4 ? 1 : cores))
    GOGC=off GOMEMLIMIT=4GiB GOMAXPROCS=$threads GOFLAGS="$GOFLAGS -p=$cores" "$@"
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
