package setup

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/setup/hostcheck"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
)

// maxSkew is pki.MaxClockDifference: a peer refuses a host whose clock differs more.
const maxSkew = 2 * time.Minute

// checkFacts returns every reason why the hosts cannot form the first host's cluster. members are that cluster's peers, if they are known.
func checkFacts(hosts []*host, members []adminapi.PeerStatus) error {
	var failures []error
	named := map[string]*host{}
	for _, h := range hosts {
		problems := append(requirements(h), membership(h, hosts[0])...)
		if other := named[h.name()]; other != nil {
			problems = append(problems, fmt.Sprintf("it has the same name as %s, %q: name each host once, and give each its own hostname "+
				"(hostnamectl set-hostname NAME)", other.target, h.name()))
		} else if h.clusterID == "" && slices.ContainsFunc(members, func(p adminapi.PeerStatus) bool { return p.Name == h.name() && !p.Gone() }) {
			problems = append(problems, fmt.Sprintf("the cluster already has a node %q: change the hostname, or if this host replaces that "+
				"node, first run `peer delete node %[1]s` (or `peer leave` on that node, if it still runs)", h.name()))
		}
		named[h.name()] = h
		if skew := (h.skew - hosts[0].skew).Abs(); skew > maxSkew {
			problems = append(problems, fmt.Sprintf("its clock differs from that of %s by %s: synchronize both (timedatectl set-ntp true)",
				hosts[0].target, skew.Round(time.Second)))
		}
		for _, problem := range problems {
			failures = append(failures, h.failure(errors.New(problem)))
		}
	}
	return errors.Join(failures...)
}

func requirements(h *host) (problems []string) {
	if h.system != "Linux" || h.arch() == "" {
		return []string{fmt.Sprintf("it runs %s on %s, and Shoal needs Linux on amd64 or arm64", h.system, h.machine)}
	}
	if !h.systemd {
		problems = append(problems, "it does not run systemd: install Shoal there by hand (`peer help install`)")
	}
	if len(h.missing) > 0 {
		problems = append(problems, "it lacks "+strings.Join(h.missing, ", ")+": install that with its package manager")
	}
	return problems
}

func membership(h, first *host) []string {
	var problem string
	switch {
	case h.removed:
		problem = "it was removed from its cluster, and its volumes/ and copies/ may hold the only copy of some data. To keep them, follow " +
			"`peer help replicated-volumes rejoin-a-removed-host`; to start empty, first run `peer uninstall` there"
	case h.clusterID != "" && first.clusterID == "":
		problem = fmt.Sprintf("it belongs to cluster %s, and %s would create a new one: to add hosts to that cluster, name this host first; "+
			"to reuse the host, first run `peer uninstall` there", h.clusterID, first.target)
	case h.clusterID != "" && h.clusterID != first.clusterID:
		problem = fmt.Sprintf("it belongs to cluster %s, and %s to cluster %s: to reuse the host, first run `peer uninstall` there",
			h.clusterID, first.target, first.clusterID)
	case h.clusterID != "" && h.joinedAsGuest && !h.guest:
		problem = fmt.Sprintf("it is a guest: name it with --guest, or first run `peer set-trust %s full` on a full peer", h.name())
	case h.clusterID != "" && !h.joinedAsGuest && h.guest:
		problem = fmt.Sprintf("it is a full peer: name it without --guest, or first run `peer set-trust %s guest` on another one", h.name())
	case h.clusterID != "" && h.binary == "":
		problem = "it has a peer's data in " + h.config.dataDir + ", but Shoal is not installed: install the cluster's version there by hand"
	case h.clusterID == "" && h.config.joins:
		problem = "its /etc/shoal/peer.yaml names a cluster to join: remove the keys peer, token and token-file"
	case h.clusterID == "" && h.left && h == first:
		problem = "it has left a cluster: name a host of that cluster first, or remove " + h.config.dataDir + "/left to create a new cluster"
	default:
		return nil
	}
	return []string{problem}
}

// checkReports judges the reports of the new hosts. members are the peers of the existing cluster, if they are known.
func checkReports(hosts []*host, members []adminapi.PeerStatus) (warnings []string, err error) {
	var failures []error
	owners, version := map[string]string{}, ""
	for _, peer := range members {
		if !peer.Gone() && peer.State == "alive" {
			owners[peer.Address] = peer.Name
			if !peer.Guest {
				version = peer.Version
			}
		}
	}
	for _, h := range newHosts(hosts) {
		problems, notes := h.report.Problems, []string{}
		if other, taken := owners[h.report.Address]; taken && !h.report.BehindNAT {
			problems = append(problems, fmt.Sprintf("it has the same address as %s, %s: use --advertise-ssh, or set advertise in its "+
				"/etc/shoal/peer.yaml", other, h.report.Address))
		}
		owners[h.report.Address] = h.target.String()
		if h == hosts[0] && (h.report.Witness || h.report.BehindNAT) {
			problems = append(problems, "a witness or a host behind NAT cannot create the cluster: name another host first")
		}
		if h.guest && h.report.Witness {
			problems = append(problems, "a guest cannot be a witness: remove witness from its /etc/shoal/peer.yaml, or name it without --guest")
		}
		for _, port := range h.report.InUse {
			if name := port.Name(); name == "TCP 80" || name == "TCP 443" {
				notes = append(notes, name+" is in use, so Ingresses are not served on this host until that process stops")
			} else if !h.running { // a peer that waits to join is restarted
				problems = append(problems, name+" is in use by another process: stop it (ss -lntup shows it)")
			}
		}
		if h.report.Firewall != "" {
			notes = append(notes, h.report.Firewall)
		}
		if version = cmp.Or(version, h.report.Version); h.report.Version != version {
			notes = append(notes, fmt.Sprintf("it gets version %s, and other nodes have %s: align them later with `peer upgrade`",
				h.report.Version, version))
		}
		for _, problem := range problems {
			failures = append(failures, h.failure(errors.New(problem)))
		}
		for _, note := range notes {
			warnings = append(warnings, warning.Unavailable.Textf("%s: %s", h.target.String(), note))
		}
	}
	return warnings, errors.Join(failures...)
}

// portsToReach returns the ports that a new host must reach, with the name of each port's host. Existing peers respond only on TCP.
func portsToReach(from *host, hosts []*host, members []adminapi.PeerStatus) map[hostcheck.Port]string {
	ports := map[hostcheck.Port]string{}
	for _, peer := range members {
		if address, err := netip.ParseAddrPort(peer.Address); err == nil && peer.State == "alive" && !peer.Guest {
			ports[hostcheck.NewPort("tcp", address)] = peer.Name
		}
	}
	for _, h := range newHosts(hosts) {
		if h != from && !h.running {
			for _, port := range h.report.Ports {
				// Guests take no part in gossip, and only the tunnel connects them to each other.
				network, address := port.Split()
				if address.String() != h.report.Address || !h.guest && !from.guest || network == "tcp" && h.guest != from.guest {
					ports[port] = h.target.String()
				}
			}
		}
	}
	return ports
}

// unreachable explains the result of one host's port test.
func unreachable(closed []hostcheck.Port, owners map[hostcheck.Port]string) error {
	names := map[string][]string{}
	for _, port := range closed {
		_, address := port.Split()
		owner := fmt.Sprintf("%s (%s)", owners[port], address.Addr())
		names[owner] = append(names[owner], port.Name())
	}
	var parts []string
	for _, owner := range slices.Sorted(maps.Keys(names)) {
		parts = append(parts, strings.Join(names[owner], ", ")+" of "+owner)
	}
	if len(parts) == 0 {
		return nil
	}
	return errors.New("it cannot reach " + strings.Join(parts, "; "))
}

// settled reports whether every shard has the voters that the live peers allow.
func settled(status *adminapi.Status) bool {
	alive := 0
	for _, peer := range status.Peers {
		if peer.State == "alive" {
			alive++
		}
	}
	return !slices.ContainsFunc(status.Shards, func(s adminapi.ShardStatus) bool { return len(s.Moves) > 0 || alive >= 3 && len(s.Voters) < 3 })
}
