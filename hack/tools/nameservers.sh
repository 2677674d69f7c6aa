#!/usr/bin/env bash
# Prints the path of a root filesystem with Debian's BIND, unbound and Pebble, for TestVisitorFollowsDNS. Needs root.
set -euo pipefail
exec bash "$(dirname "$0")/unpack.sh" nameservers bind9 unbound pebble
