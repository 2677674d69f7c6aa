#!/usr/bin/env bash
# Prints the node_modules directory of a set of npm packages. The first call installs the set into the cache.
#   hack/tools/npm.sh        the web UI's libraries, TypeScript and axe-core
#   hack/tools/npm.sh oidc   the OpenID provider that the login tests run
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

packages="$(xargs <peer/ops/console/page/libraries/packages.txt) typescript@7.1.2 axe-core@4.14.1"
if [ "${1:-}" = oidc ]; then
    packages=oidc-provider@8.8.1 # the last major version that runs on Debian 12's Node
fi
dir=$cache/npm-$(sha256sum <<<"$packages" | cut -c 1-12)
lock_cache npm
if [ ! -e "$dir/installed" ]; then
    command -v npm >/dev/null || bash hack/tools/setup.sh npm >&2 9>&-
    npm install --prefix "$dir" --no-save --ignore-scripts --no-audit --no-fund --loglevel=error $packages >&2 9>&-
    touch "$dir/installed"
fi
echo "$dir/node_modules"
