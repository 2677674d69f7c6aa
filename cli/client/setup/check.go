package setup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"shoal/cli/client/setup/hostcheck"
	"shoal/cli/client/setup/remote"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
)

// check runs all checks. It leaves only temporary files on the hosts.
func (r *run) check(ctx context.Context) (*kubeconfig, error) {
	kubeconfig, err := openKubeconfig(r.Kubeconfig)
	if err != nil {
		return nil, err
	}
	if err := r.open(ctx); err != nil {
		return nil, err
	}
	if r.member != nil {
		r.putMemberFirst()
	}
	warnings, err := r.checkHosts(ctx, kubeconfig)
	if err == nil && r.DryRun {
		for _, h := range newHosts(r.hosts) {
			r.say(h, "would become node %s, with version %s", h.name(), h.report.Version)
		}
		return nil, errDryRun
	}
	if err != nil || len(warnings) == 0 && r.restoring == nil || r.Yes || !stdio.IsTerminal(r.std.In) {
		return kubeconfig, err
	}
	r.offerFirewallFix(ctx)
	if err := r.Confirm(ctx, r.std, "Install?"); err != nil {
		return nil, fmt.Errorf("the setup was cancelled: %w", err)
	}
	return kubeconfig, nil
}

// checkHosts checks that the connected hosts can form a cluster, and prints the warnings that it returns.
func (r *run) checkHosts(ctx context.Context, kubeconfig *kubeconfig) ([]string, error) {
	first := r.hosts[0]
	members, err := r.members(ctx)
	if err != nil {
		return nil, err
	}
	nameErr := kubeconfig.chooseName(r.Name, first.clusterID)
	if err := errors.Join(checkFacts(r.hosts, members), nameErr); err != nil {
		return nil, err
	}
	if err := r.chooseArchives(); err != nil {
		return nil, err
	}
	if err := r.each(newHosts(r.hosts), func(h *host) error { return r.checkHost(ctx, h) }); err != nil {
		return nil, err
	}
	warnings, err := checkReports(r.hosts, members)
	if err == nil && r.restoring != nil {
		err = r.planRestore(ctx, members)
	} else if err == nil {
		err = r.planCIDRs(ctx)
	}
	if err == nil {
		warnings, err = checkReports(r.hosts, members) // other CIDRs change the reports
	}
	if err == nil && !r.NoPortCheck {
		err = r.checkPorts(ctx, members)
	}
	for _, text := range warnings {
		r.print(r.std.Err, warning.Relayed.Sentencef("%s", text))
	}
	return warnings, err
}

// members returns the peers of the first host's cluster, or none if that host runs no peer.
func (r *run) members(ctx context.Context) ([]adminapi.PeerStatus, error) {
	first := r.hosts[0]
	if first.clusterID == "" || first.binary == "" {
		return nil, nil
	}
	status, err := first.status(ctx)
	if errors.As(err, new(*remote.ScriptError)) {
		return nil, nil // the peer is started later
	}
	if err != nil {
		return nil, first.failure(err)
	}
	if status.Guest {
		return nil, first.failure(errors.New("it is a guest: name a full peer of the cluster first"))
	}
	for _, peer := range status.Peers {
		if _, notIP := netip.ParseAddrPort(peer.Address); peer.PeerID == status.PeerID && (peer.Witness || notIP != nil) {
			return nil, first.failure(errors.New("it is a witness or behind NAT: name another node of the cluster first"))
		}
	}
	if _, err := first.checkNodes(ctx, status); isLevelError(err) { // without quorum the Nodes cannot be read, and this command may restore it
		return nil, err
	}
	return slices.Concat(status.Peers, status.Guests), nil
}

func (h *host) status(ctx context.Context) (*adminapi.Status, error) {
	var status adminapi.Status
	return &status, h.decode(ctx, h.peer("status", "-o", "json"), &status)
}

// checkHost uploads the archive and lets its binary examine the host.
func (r *run) checkHost(ctx context.Context, h *host) error {
	if r.AdvertiseSSH && h.config.advertise == "" {
		addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", h.sshHost)
		if err != nil {
			return fmt.Errorf("--advertise-ssh: %w", err)
		}
		address := addresses[max(0, slices.IndexFunc(addresses, func(a netip.Addr) bool { return a.Unmap().Is4() }))].Unmap()
		if !address.IsGlobalUnicast() {
			return fmt.Errorf("--advertise-ssh: ssh connects to %s, which other hosts cannot reach: set advertise in /etc/shoal/peer.yaml", address)
		}
		h.advertise = address.String()
	}
	if h.archive != nil {
		if err := r.stage(ctx, h); err != nil {
			return err
		}
	} else if err := checkBinary(h.version, "its installed Shoal", "upgrade or remove "+h.binary); err != nil {
		return err
	}
	r.say(h, "checking the kernel, ports and firewall")
	return h.examine(ctx)
}

// examine fetches the host's report.
func (h *host) examine(ctx context.Context) error {
	script := h.peer("check-host")
	for _, flag := range h.flags {
		script += " --" + flag.name + " " + flag.value
	}
	if h.advertise != "" {
		script += " --advertise " + h.advertise
	}
	if h.config.exists {
		script += " --config " + configPath
	}
	h.report = hostcheck.Report{}
	return h.decode(ctx, script, &h.report)
}

// checkPorts lets every new host respond on its ports while the others try them. A closed UDP 51820 would otherwise show only later, as
// pods that cannot reach each other.
func (r *run) checkPorts(ctx context.Context, members []adminapi.PeerStatus) error {
	hosts := newHosts(r.hosts)
	if len(hosts)+len(members) < 2 {
		return nil
	}
	// The shell itself starts the responder, so that it can wait for the ports to be free again.
	err := r.each(hosts, func(h *host) error {
		if h.running || len(h.report.Ports) == 0 {
			return nil
		}
		return h.shell.Define(ctx, h.peer("check-host", "--respond", joinPorts(h.report.Ports))+" </dev/null >/dev/null 2>&1 & responder=$!")
	})
	if err != nil {
		return err
	}
	err = r.each(hosts, func(h *host) error {
		ports := portsToReach(h, r.hosts, members)
		if len(ports) == 0 {
			return nil
		}
		r.say(h, "testing the connections to the other hosts")
		var closed []hostcheck.Port
		if err := h.decode(ctx, h.peer("check-host", "--reach", joinPorts(slices.Sorted(maps.Keys(ports)))), &closed); err != nil {
			return err
		}
		return unreachable(closed, ports)
	})
	stopped := r.each(hosts, func(h *host) error {
		return h.shell.Define(ctx, `[ -z "$responder" ] || { kill "$responder"; wait "$responder"; } 2>/dev/null; responder=`)
	})
	if err != nil && stopped == nil {
		return fmt.Errorf("%w\nOpen these ports between the hosts (`peer help firewall open-ports`). If the hosts share no private network, use "+
			"--advertise-ssh. --no-port-check skips this test", err)
	}
	return stopped
}

func joinPorts(ports []hostcheck.Port) string {
	texts := make([]string, len(ports))
	for i, port := range ports {
		texts[i] = string(port)
	}
	return strings.Join(texts, ",")
}
