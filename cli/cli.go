// Package cli implements the `peer` command line of a node: the host commands, one file each, beside those of package client. It does not import the
// peer daemon; the main package passes that in as Parts.
package cli

import (
	"context"
	"io"
	"io/fs"
	"os"

	"github.com/alecthomas/kong"

	"shoal/cli/client"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/admin/migration"
	"shoal/peer/pki"
	"shoal/sim/bench"
	"shoal/sim/whatif"
)

// Parts are the dependencies that the main package injects into the commands.
type Parts struct {
	// Join runs a peer until ctx is done.
	Join func(ctx context.Context, flags Join) error
	// Restore re-creates a cluster from a backup.
	Restore func(ctx context.Context, flags Restore, file io.ReadSeeker) error
	// Rehearse restores a backup into a temporary directory, and prints a summary of its contents.
	Rehearse func(ctx context.Context, flags Restore, file io.ReadSeeker, out io.Writer) error
	// ScratchAPI runs the API of a new cluster in this process.
	ScratchAPI migration.Target
	// Manual has the pages for `peer help`.
	Manual fs.FS
	// Notices returns the text of `peer licenses`.
	Notices func() ([]byte, error)
}

// grammar is the command line of `peer`.
type grammar struct {
	DataDir string `help:"The peer's data directory. If given, no other directory is searched." default:"${data_dir}" env:"SHOAL_DATA_DIR" placeholder:"DIR"`
	// chosen is how DataDir was set: by flag, by environment or by default.
	chosen connect.Choice
	// running is the kubeconfig source of the running command, which collects its warnings. It is nil until a command runs.
	running *connect.Source
	// parts are for the methods of client.BackupDecoder. Commands get them as an argument.
	parts Parts

	Join  Join         `cmd:"" help:"Run a peer on this host: create a cluster, join one, or resume."`
	Leave leaveCommand `cmd:"" help:"Remove this host's peer from its cluster."`
	client.Commands
	Recover    recoverCommand        `cmd:"" help:"Show shards that lost quorum, and recover them from replicas on this host."`
	Rotate     rotateCommand         `cmd:"" help:"Show or rotate the cluster's keys: ca, gossip, encryption, tokens."`
	Revoke     revokeCommand         `cmd:"" help:"Permanently revoke a compromised node, or a user's certificates."`
	SetTrust   setTrustCommand       `cmd:"" name:"set-trust" help:"Make a guest a full peer, or a full peer a guest."`
	Audit      auditCommand          `cmd:"" help:"Check this host's peer and its cluster against the CIS Kubernetes Benchmark."`
	Migrate    migrateCommand        `cmd:"" help:"Check what of another Kubernetes cluster, such as k3s, runs on Shoal."`
	Upgrade    upgradeCommand        `cmd:"" help:"Rolling upgrade of all nodes without downtime, with automatic rollback of a node that fails."`
	Volume     client.VolumeCommands `cmd:"" help:"List volumes; export, import, migrate, check or rescue one."`
	Token      tokenCommand          `cmd:"" help:"Create, list and delete join tokens."`
	Kubeconfig kubeconfigCommand     `cmd:"" help:"Issue a kubeconfig for an administrator or another user."`
	Image      imageCommand          `cmd:"" help:"Push images to the cluster's registry; import and list images on this host."`
	Uninstall  uninstallCommand      `cmd:"" help:"Remove this host from its cluster and uninstall Shoal."`
	Firewall   fixFirewallCommand    `cmd:"" name:"fix-firewall" help:"Allow pod traffic in this host's firewall, also after reboots and reloads."`
	Version    versionCommand        `cmd:"" help:"Print the version."`
	Replace    replaceCommand        `cmd:"" name:"replace-program" help:"Replace a peer's binary with the one staged beside it." hidden:""`
	CheckHost  checkHostCommand      `cmd:"" name:"check-host" help:"Check this host for peer setup." hidden:""`
	Evacuate   evacuateCommand       `cmd:"" help:"Empty a node for peer node reboot, remove and replace." hidden:""`
	Sim        simCommand            `cmd:"" help:"Simulate clusters under failure, reproducibly from a seed."`
	Lab        labCommand            `cmd:"" help:"Run a demo cluster on this machine, in network namespaces."`
	Manual     manualCommand         `cmd:"" hidden:"" help:"Write the man pages."`
	Bench      benchCommand          `cmd:"" help:"Run the benchmarks on local labs, each against a reference measured in the same run."`
}

// Run executes one command line; args excludes the binary's name. The error is one sentence for the user.
func Run(ctx context.Context, args []string, parts Parts) error {
	return run(ctx, args, parts, stdio.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr})
}

func run(ctx context.Context, args []string, parts Parts, std stdio.Streams) error {
	return program(parts).Run(ctx, fromOldClient(args, os.Getenv), std)
}

func program(parts Parts) *client.Program {
	return &client.Program{
		Description: "A container orchestrator without masters. Run `peer join` on every host; everything else is Kubernetes.",
		NewRoot:     func() client.Root { return &grammar{parts: parts} },
		Vars: kong.Vars{
			"data_dir": pki.DefaultDataDir, "questions": whatif.Forms, "figures": bench.Choices(), "registries": defaultRegistries,
			"registries_help":    registriesHelp,
			"image_gc_high_help": imageGCHighHelp, "image_gc_low_help": imageGCLowHelp,
		},
		Details: details, Bindings: []any{parts, client.BackupReader(verifyBackup)},
		Manual: parts.Manual, Notices: parts.Notices,
	}
}

func newParser(root *grammar, std stdio.Streams, exit func(int)) (*kong.Kong, error) {
	return program(Parts{}).Parser(root, std, exit)
}
