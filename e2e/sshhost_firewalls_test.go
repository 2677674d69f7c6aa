package e2e

import (
	"fmt"
	"maps"
	"slices"
	"testing"
)

// firewalls are scripts that enable a firewall for good, as an administrator would before installing Shoal: with the ports of
// docs/requirements.md and those of HTTP and HTTPS open. $ssh is the port of sshd.
var firewalls = map[string]string{
	"none": "",
	"ufw": `for port in $ssh/tcp 80/tcp 443/tcp 7443 51820/udp; do ufw allow $port; done
ufw --force enable
systemctl enable ufw`,
	"firewalld": `firewall-offline-cmd --port=$ssh:tcp --port=80:tcp --port=443:tcp --port=7443:tcp --port=7443:udp --port=51820:udp
systemctl enable --now firewalld
firewall-cmd --list-ports | grep 51820`,
	// The rules of Oracle Cloud's images (https://github.com/k3s-io/k3s/issues/977). Debian's iptables-persistent conflicts with ufw.
	"iptables": `iptables -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
iptables -A INPUT -p icmp -j ACCEPT
iptables -A INPUT -i lo -j ACCEPT
iptables -A INPUT -p tcp -m multiport --dports $ssh,80,443,7443 -j ACCEPT
iptables -A INPUT -p udp -m multiport --dports 7443,51820 -j ACCEPT
iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited
iptables -A FORWARD -j REJECT --reject-with icmp-host-prohibited
iptables-save >/etc/iptables.rules
cat >/etc/systemd/system/iptables.service <<END
[Unit]
Before=network.target
[Service]
Type=oneshot
ExecStart=/usr/sbin/iptables-restore /etc/iptables.rules
[Install]
WantedBy=multi-user.target
END
systemctl enable --now iptables`,
	"nftables": `cat >/etc/nftables.conf <<END
flush ruleset
table inet filter {
	chain input {
		type filter hook input priority filter; policy drop;
		ct state established,related accept
		iif lo accept
		meta l4proto { icmp, ipv6-icmp } accept
		tcp dport { $ssh, 80, 443, 7443 } accept
		udp dport { 7443, 51820 } accept
	}
	chain forward {
		type filter hook forward priority filter; policy drop;
	}
}
END
systemctl enable --now nftables`,
	// Docker sets the FORWARD policy only if it is the first to enable forwarding, so it has to start before the peer.
	"docker": `mkdir /etc/systemd/system/docker.service.d
printf '[Unit]\nBefore=peer.service\n' >/etc/systemd/system/docker.service.d/first.conf
systemctl enable --now docker
iptables -S FORWARD | grep -x -- '-P FORWARD DROP'`,
}

func (h *sshHost) enableFirewall(t *testing.T, name string) {
	t.Helper()
	script, known := firewalls[name]
	if !known {
		t.Fatalf("the firewall %q is not one of %q", name, slices.Sorted(maps.Keys(firewalls)))
	}
	h.does(t, fmt.Sprintf("set -e; ssh=%d\n%s", h.port, script))
}
