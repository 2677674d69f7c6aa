#!/bin/sh
# After an installation or an upgrade. dpkg says "configure" and the version before, if there was one; rpm how many versions there are now.
set -e
rm -f /var/lib/shoal/peer # see preremove.sh
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
case "$1:$2" in
configure: | 1:)
    echo "shoal: 'systemctl enable --now peer' creates a cluster. To join one, first put its address and a token into /etc/shoal/peer.yaml."
    ;;
*)
    # Pods run on meanwhile.
    if [ -d /run/systemd/system ]; then
        systemctl try-restart peer.service
    fi
    ;;
esac
