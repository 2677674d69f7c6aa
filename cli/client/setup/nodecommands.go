package setup

import (
	"context"
	"errors"
	"slices"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
)

// NodeCommands are the subcommands of `peer node`.
type NodeCommands struct {
	Add     addCommand     `cmd:"" help:"Install Shoal on hosts, and join them to the cluster."`
	Remove  removeCommand  `cmd:"" help:"Move a node's pods and local volumes to other nodes, and remove the node."`
	Replace replaceCommand `cmd:"" help:"Replace a node with a new host, which gets its labels, taints and local volumes."`
	Reboot  rebootCommand  `cmd:"" help:"Reboot hosts one at a time, and keep their services running where possible."`
}

// Help implements kong.HelpProvider.
func (*NodeCommands) Help() string {
	return "The commands log in over SSH. A host is [USER@]HOST[:PORT], or an SSH alias. After an interruption, run the same command again."
}

// outageFlags are those of the commands that move pods off a node.
type outageFlags struct {
	Timeout time.Duration `help:"How long each wait for a host or a service may take." default:"15m" placeholder:"DURATION"`
}

// outageOptions are those of a run that moves pods off a node.
type outageOptions struct {
	timeout     time.Duration
	allowOutage bool
}

// options takes the values of --allow, whose risks differ between the commands.
func (f outageFlags) options(allow []string) outageOptions {
	return outageOptions{timeout: f.Timeout, allowOutage: slices.Contains(allow, "outage")}
}

type addCommand struct {
	Hosts []string `arg:"" optional:"" name:"host" help:"A host that joins as a full peer."`
	Guest []string `help:"A host that joins as a guest, without the cluster's keys. May be repeated." placeholder:"HOST" sep:"none"`
	Via   string   `help:"The full peer that the hosts join. Default: the first one with a saved login that responds." placeholder:"HOST"`
	installFlags
	connect.Flags
	stdio.Consent
	SSHFlags
}

// Help implements kong.HelpProvider.
func (*addCommand) Help() string { return "\tpeer node add root@d --guest root@shop-1" }

// Destroys makes an empty --context an error: the hosts would get the keys of another cluster.
func (*addCommand) Destroys() bool { return true }

// Run never creates a cluster.
func (c *addCommand) Run(ctx context.Context, std stdio.Streams) error {
	if len(c.Hosts)+len(c.Guest) == 0 {
		return errors.New("the host is missing: peer node add [USER@]HOST")
	}
	r := &run{Command: &Command{Hosts: c.Hosts, installFlags: c.installFlags, Consent: c.Consent, SSHFlags: c.SSHFlags}, std: std}
	r.Guest = c.Guest
	r.Kubeconfig = c.Kubeconfig
	defer r.close()
	var err error
	if r.member, err = c.connectMember(ctx, r); err != nil {
		return r.unchanged(err)
	}
	return r.setUp(ctx)
}

// connectMember logs in to the full peer that the hosts join.
func (c *addCommand) connectMember(ctx context.Context, r *run) (*host, error) {
	node := NodeCommand{Host: c.Via, Kubeconfig: c.Kubeconfig, Context: c.Context}
	if c.Via != "" {
		member, err := node.connect(ctx, r)
		r.helpers = r.hosts
		r.hosts = nil
		if err != nil {
			return nil, err
		}
		return member, member.failure(member.checkMember(ctx))
	}
	config, err := node.config()
	if err != nil {
		return nil, err
	}
	member, err := r.firstFullPeer(ctx, config, "")
	if err != nil {
		return nil, withAdvice("name a full peer of the cluster with --via, or create a cluster with `peer setup`", err)
	}
	return member, nil
}

// putMemberFirst makes the member the host that the others join. If the user has named the member too, that connection is used.
func (r *run) putMemberFirst() {
	named := slices.IndexFunc(r.hosts, func(h *host) bool { return h.clusterID == r.member.clusterID && h.name() == r.member.name() })
	if named >= 0 {
		r.hosts = slices.Concat(r.hosts[named:named+1], r.hosts[:named], r.hosts[named+1:])
		return
	}
	r.helpers = slices.DeleteFunc(r.helpers, func(h *host) bool { return h == r.member })
	r.hosts = slices.Insert(r.hosts, 0, r.member)
}

// departureFlags are those of `peer node remove` and `replace`.
type departureFlags struct {
	Kubeconfig string   `help:"The kubeconfig to update. Default: kubectl's." placeholder:"FILE"`
	Allow      []string `enum:"outage" placeholder:"RISK" help:"outage: go on although a service stays down, or a disruption budget objects."`
	outageFlags
	stdio.Consent
	SSHFlags
}

func (f departureFlags) newRun(std stdio.Streams, hosts ...string) *run {
	c := &Command{Hosts: hosts, Consent: f.Consent, SSHFlags: f.SSHFlags}
	c.Kubeconfig = f.Kubeconfig
	return &run{Command: c, outageOptions: f.options(f.Allow), std: std}
}

type removeCommand struct {
	Host string `arg:"" help:"The node's host. For a host that is gone, use 'peer delete node'."`
	departureFlags
}

// Help implements kong.HelpProvider.
func (*removeCommand) Help() string { return "\tpeer node remove --dry-run root@c" }

// Run empties the node, and lets it leave.
func (c *removeCommand) Run(ctx context.Context, std stdio.Streams) error {
	r := c.newRun(std, c.Host)
	defer r.close()
	return r.remove(ctx)
}

type replaceCommand struct {
	Old string `arg:"" help:"The host that leaves."`
	New string `arg:"" help:"The host that joins."`
	installFlags
	departureFlags
}

// Help implements kong.HelpProvider.
func (*replaceCommand) Help() string { return "\tpeer node replace root@a root@d" }

// Run joins the new host, and then removes the old one.
func (c *replaceCommand) Run(ctx context.Context, std stdio.Streams) error {
	r := c.newRun(std, c.Old, c.New)
	r.installFlags = c.installFlags
	r.replacing = true
	defer r.close()
	return r.remove(ctx)
}
