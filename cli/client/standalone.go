package client

import (
	"fmt"

	"github.com/alecthomas/kong"
	"github.com/spf13/cobra"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup"
	"shoal/cli/client/stdio"
	"shoal/peer/maintenance/upgrade"
)

// standalone is the grammar of the client binary, which runs no peer.
type standalone struct {
	Commands
	Upgrade setup.UpgradeCommand `cmd:"" help:"Upgrade all nodes over SSH, one at a time; roll back a node that fails."`
	Image   standaloneImage      `cmd:"" help:"Push images to the cluster, and remove unused ones."`
	Volume  VolumeCommands       `cmd:"" help:"List, export, import, migrate and repair volumes."`
	Version versionCommand       `cmd:"" help:"Print the version."`
	hostCommands
}

// hostCommands are the top-level commands that only a node's binary implements. The client runs the visible ones over SSH: see nodeChoices.
type hostCommands struct {
	Token      hostCommand `cmd:"" passthrough:"" help:"Create, list and delete join tokens."`
	Kubeconfig hostCommand `cmd:"" passthrough:"" help:"Issue a kubeconfig for an administrator or another user."`
	Rotate     hostCommand `cmd:"" passthrough:"" help:"Show or rotate the cluster's keys: ca, gossip, encryption, tokens."`
	Revoke     hostCommand `cmd:"" passthrough:"" help:"Permanently revoke a compromised node, or a user's certificates."`
	SetTrust   hostCommand `cmd:"" passthrough:"" help:"Make a guest a full peer, or a full peer a guest."`
	Recover    hostCommand `cmd:"" passthrough:"" help:"Recover shards that lost quorum from the replicas on one node."`
	Leave      hostCommand `cmd:"" passthrough:"" help:"Remove a node from its cluster."`
	Uninstall  hostCommand `cmd:"" passthrough:"" help:"Remove a node from its cluster, and uninstall Shoal there."`
	Firewall   hostCommand `cmd:"" passthrough:"" name:"fix-firewall" help:"Allow pod traffic in a node's firewall."`
	Audit      hostCommand `cmd:"" passthrough:"" help:"Check a node and its cluster against the CIS Kubernetes Benchmark."`
	Join       hostCommand `cmd:"" passthrough:"" hidden:""`
	Migrate    hostCommand `cmd:"" passthrough:"" hidden:""`
	Sim        hostCommand `cmd:"" passthrough:"" hidden:""`
	Lab        hostCommand `cmd:"" passthrough:"" hidden:""`
	Bench      hostCommand `cmd:"" passthrough:"" hidden:""`
}

type standaloneImage struct {
	ImageCommands
	Import hostCommand `cmd:"" passthrough:"" help:"Import the images of tarballs on one node."`
	List   hostCommand `cmd:"" passthrough:"" help:"List the images on one node."`
}

// Standalone returns the command line of the client binary.
func Standalone(version string) *Program {
	return &Program{
		Description: "The client of Shoal, a container orchestrator without masters. `peer setup` creates a cluster, and `peer up` deploys to it.",
		NewRoot:     func() Root { return new(standalone) },
		Details:     map[string]string{"version": "\tpeer version\n\tpeer version -o json"},
		Bindings:    []any{binaryVersion(version), BackupReader(measureBackup)},
	}
}

// Source implements Root.
func (*standalone) Source(*kong.Context) *connect.Source { return &connect.Source{} }

// Complete implements Root.
func (*standalone) Complete(string, *cobra.Command, []string, string) ([]string, bool) {
	return nil, false
}

type binaryVersion string

type versionCommand struct {
	Short  bool   `help:"Show only the version of this binary."`
	Output string `short:"o" help:"text or json." enum:"text,json" default:"text"`
}

// Run prints the version. The first word is not "shoal", so `peer upgrade` refuses to install the client on a node.
func (v *versionCommand) Run(version binaryVersion, std stdio.Streams) error {
	if v.Output == "json" {
		return stdio.PrintJSON(std.Out, map[string]any{"version": version, "release": upgrade.Release, "client": true})
	}
	line := "shoal-client " + VersionLine(string(version))
	if v.Short {
		line = string(version)
	}
	_, err := fmt.Fprintln(std.Out, line)
	return err
}
