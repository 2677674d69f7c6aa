#!/usr/bin/env bash
# Boots systemd: boot.sh ROOT DEBIAN CGROUP. It runs as process 1 of new PID, mount, UTS and IPC namespaces, in the host's network namespace.
# ROOT has the host's files, with an overlay on DEBIAN's /usr. Of the kernel that the host shares with this machine, it can change only its
# network namespace and the cgroups below CGROUP.
set -euo pipefail
root=$1 debian=$2 cgroup=$3
mount --make-rprivate /
mount --bind "$root" "$root"
cd "$root"
mkdir -p usr "$root.usr"/{upper,work}
mount -t overlay overlay -o "lowerdir=$debian/usr,upperdir=$root.usr/upper,workdir=$root.usr/work" usr
mount -t tmpfs -o mode=755 tmpfs run

mount -t proc proc proc
echo 0 >proc/sys/net/ipv4/ip_forward # a new namespace inherits this machine's setting
mount --bind -o ro proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,rw proc/sys/net
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
mount -t sysfs sysfs sys
mount -o remount,bind,ro sys

mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/{net,pts,shm}
cp -a /dev/{null,zero,full,random,urandom,tty,fuse,loop-control} dev/
cp -a /dev/net/tun dev/net/
for n in {0..63}; do mknod "dev/loop$n" b 7 "$n"; done
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx

# enter HIERARCHY moves this process into the host's cgroup, and mounts that as the hierarchy's root.
enter() {
    local dir=$1 name controllers
    for name in ${cgroup//\// }; do
        if [ "$dir" != "$1" ] && [ -e "$dir/cgroup.controllers" ]; then
            read -ra controllers <"$dir/cgroup.controllers" || true # beside cgroup v1 there are none
            echo "${controllers[@]/#/+}" >"$dir/cgroup.subtree_control"
        fi
        mkdir -p "$dir/$name"
        if [[ -e $dir/cgroup.clone_children && -e $dir/cpuset.cpus ]]; then # cgroup v1 creates them empty
            cat "$dir/cpuset.cpus" >"$dir/$name/cpuset.cpus"
            cat "$dir/cpuset.mems" >"$dir/$name/cpuset.mems"
        fi
        dir=$dir/$name
        # With the default weight, a whole cluster would get the CPU time of one process of this machine.
        if [ -e "$dir/cpu.shares" ]; then echo 8192 >"$dir/cpu.shares"; fi
        if [ -e "$dir/cpu.weight" ]; then echo 800 >"$dir/cpu.weight"; fi
    done
    echo 0 >"$dir/cgroup.procs"
    mkdir -p ".$1"
    mount --bind "$dir" ".$1"
}
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    enter /sys/fs/cgroup
else
    mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
    for hierarchy in /sys/fs/cgroup/*; do
        if [ -L "$hierarchy" ]; then
            cp -P "$hierarchy" sys/fs/cgroup/
        elif [ -e "$hierarchy/cgroup.procs" ]; then
            enter "$hierarchy"
        fi
    done
    mount -o remount,ro sys/fs/cgroup # or systemd would mount further controllers
fi

pivot_root . media
exec chroot . sh -ec 'umount -l /media; mount --make-rshared /
exec unshare --cgroup setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-sys_boot env -i container=shoal-lab /lib/systemd/systemd'
