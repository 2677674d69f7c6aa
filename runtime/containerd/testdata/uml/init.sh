#!/bin/bash
# Process 1 of the guest of TestOnCgroupV2. The root is the host's, read-only. $shared is the host's directory with the binaries and tests.sh.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
trap 'busybox poweroff -f' EXIT

mount -n -t proc proc /proc
mount -n -t sysfs sysfs /sys
mount -n -t cgroup2 -o nsdelegate cgroup2 /sys/fs/cgroup
mount -n -t selinuxfs selinuxfs /sys/fs/selinux
mkdir /dev/pts /dev/shm
mount -n -t devpts devpts /dev/pts
for dir in /dev/shm /run /tmp; do mount -n -t tmpfs tmpfs $dir; done
mkdir /run/shared
# shellcheck disable=SC2154 # the kernel passes its unknown parameters as variables
mount -n -t hostfs -o "$shared" hostfs /run/shared
cd /run/shared
busybox insmod "/usr/lib/uml/modules/$(uname -r)/kernel/fs/overlayfs/overlay.ko"
dd if=selinux.policy of=/sys/fs/selinux/load bs=1M status=none # in one write
stat -f -c %T /sys/fs/cgroup >cgroupfs
uname -r >release
. ./tests.sh
