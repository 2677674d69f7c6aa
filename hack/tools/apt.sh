# shellcheck shell=bash
# Sourced by the scripts that get packages from this machine's apt sources. None of these functions enables or starts a service.

# unknown_packages PACKAGE... prints those that apt cannot get.
unknown_packages() {
    LC_ALL=C apt-cache policy "$@" | awk '/^[^ ]/ { name = $1 } $1 == "Candidate:" && $2 != "(none)" { sub(/:.*/, "", name); print name }' |
        sort -u | comm -13 - <(printf '%s\n' "$@" | sort -u)
}

# require_packages PACKAGE... updates apt's lists, and fails with the names of all packages that the distribution lacks.
require_packages() {
    local unknown
    apt-get update -qq || echo "setup: apt-get update has failed; continuing with the package lists that exist" >&2
    unknown=$(unknown_packages "$@" | xargs)
    [ -n "$unknown" ] || return 0
    echo "setup: the apt sources of $(. /etc/os-release && echo "$PRETTY_NAME") lack these packages: $unknown" >&2
    echo "setup: Debian 12 has them all, also in a privileged container. On Ubuntu, enable the component universe" >&2
    return 1
}

# install_packages PACKAGE... installs packages. Their scripts find stand-ins for the commands that manage services. A unit is recorded as
# disabled, as dh_installsystemd --no-enable does it, so that a later upgrade does not enable it either.
install_packages() (
    mkdir -p "$cache"
    stubs=$(mktemp -d "$cache/stubs.XXXXXX") # /tmp may forbid execution
    trap 'rm -rf "$stubs"' EXIT
    for name in invoke-rc.d update-rc.d deb-systemd-invoke; do echo '#!/bin/sh' >"$stubs/$name"; done
    printf '%s\n' '#!/bin/bash' 'for arg; do [ "$arg" != enable ] || arg=update-state; args+=("$arg"); done' \
        'exec /usr/bin/deb-systemd-helper "${args[@]}"' >"$stubs/deb-systemd-helper"
    chmod +x "$stubs"/*
    DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get install -y -qq --no-install-recommends --no-remove \
        -o DPkg::Path="$stubs:/usr/sbin:/usr/bin:/sbin:/bin" "$@" >/dev/null
)

# extract_packages DIR ROOT extracts the archives of DIR into ROOT, which gets a merged /usr. No script of a package runs.
extract_packages() {
    local dir
    for dir in bin sbin lib lib64; do
        mkdir -p "$2/usr/$dir"
        [ -e "$2/$dir" ] || ln -s "usr/$dir" "$2/$dir"
    done
    printf '%s\0' "$1"/*.deb | xargs -0 -n 1 -P "$(nproc)" bash -eo pipefail -c \
        'dpkg-deb --fsys-tarfile "$1" | tar -x -C "$0" --keep-directory-symlink --exclude=./etc/init.d --exclude=./usr/share/{doc,info,locale,man}' "$2"
}

# unpack_packages ROOT PACKAGE... unpacks only these packages into ROOT.
unpack_packages() (
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    require_packages "${@:2}"
    (cd "$scratch" && apt-get download -qq -o APT::Sandbox::User=root "${@:2}")
    extract_packages "$scratch" "$1"
)

# unpack_system ROOT PACKAGE... replaces ROOT with the packages and all their dependencies.
unpack_system() (
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    require_packages "${@:2}"
    apt-get install -qq --yes --download-only --no-install-recommends -o APT::Sandbox::User=root -o Debug::NoLocking=true \
        -o Dir::State::status=/dev/null -o Dir::Cache="$scratch" -o Dir::Cache::archives="$scratch" "${@:2}"
    rm -rf --one-file-system "$1"
    extract_packages "$scratch" "$1"
)

# dependencies PATTERN PACKAGE... prints the packages' direct dependencies whose names match.
dependencies() { LC_ALL=C apt-cache depends "${@:2}" | awk -v pattern="$1" '$1 == "Depends:" && $2 ~ pattern { print $2 }'; }
