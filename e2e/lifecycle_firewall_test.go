package e2e

import (
	"context"

	"shoal/internal/testkit/polling"
)

// hostFirewall replaces its table, as a reload does. It denies all but the ports of docs/firewall.md.
const hostFirewall = `add table inet filter; delete table inet filter; add table inet filter {
	chain input {
		type filter hook input priority filter; policy drop;
		ct state established,related accept; iif lo accept; tcp dport 7443 accept; udp dport { 7443, 51820 } accept;
	}
	chain forward { type filter hook forward priority filter; policy drop; }
}`

// loadFirewall enables or reloads a firewall on every host. The later steps run behind it.
func (l *lifecycle) loadFirewall() {
	for _, host := range l.Peers {
		l.note("# %s runs peer fix-firewall --yes, and loads a firewall that denies by default", host.Name)
		_, err := host.Command(l.t.Context(), "fix-firewall", "--yes")
		must(l.t, err)
		nft(l.t, host, hostFirewall)
	}
	l.note("peer check-network")
	polling.Until(l.t, 5*often, 3*soon, "the pod network check passes", func(ctx context.Context) error {
		_, err := l.Peers[0].Command(ctx, "check-network")
		return err
	})
}
