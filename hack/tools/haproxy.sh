#!/usr/bin/env bash
# Prints the path of a root filesystem with Debian's HAProxy, for TestVisitorBehindALoadBalancer. Needs root.
set -euo pipefail
exec bash "$(dirname "$0")/unpack.sh" haproxy haproxy
