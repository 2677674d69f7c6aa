#!/usr/bin/env bash
# Prints the path of the root filesystem of the end-to-end tests' SSH hosts: Debian's systemd and sshd, and firewalls that are not enabled.
# The first call unpacks packages from this machine's apt sources into the cache, and configures the little that the hosts need, because the
# packages' own scripts take minutes. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh
. hack/tools/apt.sh
packages=(
    base-files base-passwd bash coreutils dash diffutils findutils grep gzip hostname libc-bin mawk sed tar util-linux usr-is-merged
    systemd-sysv dbus openssh-server iproute2 procps e2fsprogs ufw firewalld iptables nftables docker.io
)
# The hosts share this machine's kernel, whose settings, modules, clock and devices these units would change.
masked=(
    systemd-sysctl.service systemd-modules-load.service modprobe@.service kmod-static-nodes.service systemd-binfmt.service
    proc-sys-fs-binfmt_misc.{mount,automount} dev-hugepages.mount sys-kernel-{config,debug,tracing}.mount sys-fs-fuse-connections.mount
    systemd-{random-seed,pstore,remount-fs,repart,timesyncd,timedated,logind,udevd,firstboot}.service systemd-journald-audit.socket
    getty.target timers.target swap.target
)

root=$cache/debian-$(cat hack/tools/debian-root.sh /etc/os-release | sha256sum | cut -c 1-12)
echo "$root"
exec >&2
lock_cache debian
if [ -e "$root/.built" ]; then
    exit 0
fi
unpack_system "$root" "${packages[@]}"
cd "$root"
mkdir -p media mnt usr/lib/systemd/system.conf.d usr/local/bin var/log/journal
rm -r var/run
ln -s ../run var/run
ln -s mawk usr/bin/awk
ln -s which.debianutils usr/bin/which
ln -s org.fedoraproject.FirewallD1.server.policy.choice usr/share/polkit-1/actions/org.fedoraproject.FirewallD1.policy
for tool in {iptables,ip6tables}{,-save,-restore}; do ln -s xtables-nft-multi "usr/sbin/$tool"; done
cp usr/share/base-passwd/passwd.master etc/passwd
cp usr/share/base-passwd/group.master etc/group
cp usr/share/libc-bin/nsswitch.conf usr/share/base-files/profile etc/
cp usr/share/ufw/{ufw.conf,*.init} usr/share/ufw/iptables/*.rules etc/ufw/
sed 's/^UsePAM yes/UsePAM no/' usr/share/openssh/sshd_config >etc/ssh/sshd_config
printf 'u sshd - - /run/sshd\ng docker -\n' >usr/lib/sysusers.d/lab.conf
printf '[Manager]\nDefaultEnvironment=SHOAL_SHARED_DISK=true\n' >usr/lib/systemd/system.conf.d/lab.conf # see diskspace.Basis
chroot . ldconfig
chroot . systemd-sysusers --root=/ 2>/dev/null
chroot . systemctl --root=/ --quiet enable ssh.service
chroot . systemctl --root=/ --quiet mask "${masked[@]}"
# Python caches what ufw and firewalld import, which every host would compile otherwise.
chroot . python3 -c 'import firewall.server.server, firewall.client, firewall.command, ufw.frontend'
touch .built
