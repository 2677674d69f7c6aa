#!/bin/sh
# Runs after a removal. Only dpkg can purge.
set -e
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
kept=/var/lib/shoal/peer
case "$1" in
remove | 0)
    if [ -x $kept ]; then
        echo "shoal: the data stay in /var/lib/shoal; '$kept uninstall' deletes them."
    fi
    ;;
purge)
    rm -f /etc/systemd/system/multi-user.target.wants/peer.service
    if [ -x $kept ] && ! $kept uninstall --yes; then
        echo "shoal: the data stay in /var/lib/shoal. If other hosts need them: '$kept join' starts the peer, and '$kept uninstall' beside it" \
            "hands them over." >&2
        echo "shoal: To delete them all the same: $kept uninstall --allow data-loss" >&2
    fi
    ;;
esac
