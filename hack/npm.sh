#!/usr/bin/env bash
# Prints where the packages lie with which the page is checked: its libraries, the compiler of its types, and axe-core. The first call
# installs them into .tools.
set -euo pipefail
cd "$(dirname "$0")/.."

packages="preact@11.3.0 @xterm/xterm@6.0.0 @xterm/addon-fit@0.11.0 typescript@7.1.2 axe-core@4.14.1"
mkdir -p .tools/npm
exec 9>.tools/npm.lock
flock 9
if [ "$(cat .tools/npm/installed 2>/dev/null)" != "$packages" ]; then
    command -v npm >/dev/null || bash hack/setup.sh npm >&2 9>&-
    npm install --prefix .tools/npm --no-save --ignore-scripts --no-audit --no-fund --loglevel=error $packages >&2 9>&-
    echo "$packages" >.tools/npm/installed
fi
echo "$PWD/.tools/npm/node_modules"
