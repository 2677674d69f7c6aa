// Package cli implements the `peer` command line: Shoal's own commands through kong, one file each, and kubectl's verbs. It does not import the peer
// daemon; the main package passes that in as Parts.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"shoal/cli/client"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/e2e/bench"
	"shoal/internal/moment"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/migration"
	"shoal/peer/pki"
	"shoal/sim/whatif"
)

// Parts are what the commands drive.
type Parts struct {
	// Join runs a peer until ctx ends.
	Join func(ctx context.Context, flags Join) error
	// Restore begins a cluster anew from a backup.
	Restore func(ctx context.Context, flags Restore, file io.ReadSeeker) error
	// Rehearse restores it into a directory of its own, and writes what it holds.
	Rehearse func(ctx context.Context, flags Restore, file io.ReadSeeker, out io.Writer) error
	// ScratchAPI runs the API of a new cluster in this process.
	ScratchAPI migration.Target
}

// grammar is the command line of `peer`.
type grammar struct {
	DataDir string `help:"The peer's data directory. If given, no other directory is searched." default:"${data_dir}" env:"SHOAL_DATA_DIR" placeholder:"DIR"`
	// chosen says how the data directory was named.
	chosen connect.Choice

	Join    Join           `cmd:"" help:"Run a peer on this host: create a cluster, join one, or resume."`
	Leave   leaveCommand   `cmd:"" help:"Remove this host's peer from its cluster."`
	Status  statusCommand  `cmd:"" help:"Show peers, shards, leaders and problems as this host's peer sees them."`
	UI      uiCommand      `cmd:"" name:"ui" help:"Open the web UI: problems, workloads, nodes and recent changes."`
	Why     whyCommand     `cmd:"" help:"Explain why a workload, Service, Ingress, route, claim, node or URL does not work."`
	Since   sinceCommand   `cmd:"" name:"diff-in-time" help:"Compare the cluster at two points in time: peer diff --since TIME." hidden:""`
	Explain explainCommand `cmd:"" name:"explain-placement" help:"Explain which node the scheduler chooses for a pod, and why it rejects the others."`
	client.Commands
	Set        setCommand        `cmd:"" help:"Show or change cluster settings, such as voters or backup-to. With image, env, resources and the like, runs kubectl set."`
	Recover    recoverCommand    `cmd:"" help:"Show shards that lost quorum, and recover them from replicas on this host."`
	Rotate     rotateCommand     `cmd:"" help:"Show or rotate the cluster's keys: ca, gossip, encryption, tokens."`
	Revoke     revokeCommand     `cmd:"" help:"Permanently revoke a compromised peer, and rotate every key that it knows."`
	Audit      auditCommand      `cmd:"" help:"Check this host's peer and its cluster against the CIS Kubernetes Benchmark."`
	Migrate    migrateCommand    `cmd:"" help:"Check what of another Kubernetes cluster, such as k3s, runs on Shoal."`
	Upgrade    upgradeCommand    `cmd:"" help:"Rolling upgrade of all nodes without downtime, with automatic rollback of a node that fails."`
	Backup     backupCommand     `cmd:"" help:"Create and list backups of the cluster."`
	Volume     volumeCommand     `cmd:"" help:"List the replicated volumes with their replicas; check, rescue or restore one."`
	Backups    backupsCommand    `cmd:"" hidden:"" help:"Alias of 'peer backup'."`
	Restore    Restore           `cmd:"" help:"Restore a cluster from a backup into this host's empty data directory."`
	Alerts     alertsCommand     `cmd:"" help:"List and silence alerts, or print them as rules for Prometheus."`
	Token      tokenCommand      `cmd:"" help:"Create, list and delete join tokens."`
	Kubeconfig kubeconfigCommand `cmd:"" help:"Print a kubeconfig that lists all known peers, for an administrator or another user, or revoke a user's certificates."`
	Image      imageCommand      `cmd:"" help:"Import and list images on this host."`
	Uninstall  uninstallCommand  `cmd:"" help:"Remove this host from its cluster and uninstall Shoal."`
	Help       helpCommand       `cmd:"" help:"Show the help of a command."`
	Version    versionCommand    `cmd:"" help:"Print the version."`
	Replace    replaceCommand    `cmd:"" name:"replace-program" help:"Replace a peer's binary with the one staged beside it." hidden:""`
	Sim        simCommand        `cmd:"" help:"Simulate clusters under failure, reproducibly from a seed."`
	Lab        labCommand        `cmd:"" help:"Run a demo cluster on this machine, in network namespaces."`
	Manual     manualCommand     `cmd:"" hidden:"" help:"Write the man pages."`
	Bench      benchCommand      `cmd:"" help:"Run the benchmarks on local labs, each against a reference measured in the same run."`
}

// Run carries out one command line, without the program's name. Its error is
// one sentence for the user.
func Run(ctx context.Context, args []string, parts Parts) error {
	return run(ctx, args, parts, stdio.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr})
}

func run(ctx context.Context, args []string, parts Parts, std stdio.Streams) error {
	if len(args) == 0 {
		args = []string{"--help"}
	}
	var root grammar
	exited := false
	parser, err := newParser(&root, std, func(int) { exited = true })
	if err != nil {
		return fmt.Errorf("invalid command-line grammar: %w", err)
	}
	words, err := plainWords(parser.Model.Node, nameDiff(parser.Model.Node, verbFirst(whichDiff(whichSet(versionAsked(args))))))
	if err != nil {
		return err
	}
	command, err := parser.Parse(words)
	if exited { // --help was asked for and printed
		return nil
	}
	if err != nil {
		return usageError(err)
	}
	root.chosen = howChosen(command)
	if command.Model == nil || command.Selected() == nil || command.Selected().Passthrough && isKubectl(command.Selected().Name) {
		// kubectl's verbs handle interrupts themselves, or rely on the default.
		return command.Run(ctx, &root, std)
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	command.BindTo(ctx, (*context.Context)(nil))
	return command.Run(&root, root.source(), parts, std)
}

func newParser(root *grammar, std stdio.Streams, exit func(int)) (*kong.Kong, error) {
	options := []kong.Option{
		kong.Name("peer"),
		kong.Description("A container orchestrator without masters. Run `peer join` on every host; everything else is Kubernetes."),
		kong.Vars{
			"data_dir": pki.DefaultDataDir, "settings": strings.Join(adminapi.SettingNames(), ", "), "moments": moment.Forms,
			"questions": whatif.Forms, "figures": bench.Choices(), "registries": defaultRegistries, "registries_help": registriesHelp,
		},
		kong.Writers(std.Out, std.Err),
		kong.Exit(exit),
		kong.ShortUsageOnError(),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true}),
	}
	for _, verb := range kubectlVerbs {
		tags := []string{`cmd:""`, `passthrough:""`}
		if verb.hidden {
			tags = append(tags, `hidden:""`)
		}
		options = append(options, kong.DynamicCommand(verb.name, verb.help, kubectlGroup, &kubectlCommand{verb: verb.name}, tags...))
	}
	parser, err := kong.New(root, slices.Concat(options, values())...)
	if err == nil {
		withDetails(parser.Model.Node)
		describeAliases(parser.Model.Node)
	}
	return parser, err
}

// usageError points to the help of the command that was not understood.
func usageError(err error) error {
	var parse *kong.ParseError
	if !errors.As(err, &parse) {
		return err
	}
	name := "peer"
	if parse.Context != nil && parse.Context.Selected() != nil {
		name += " " + parse.Context.Selected().Path()
		name = strings.ReplaceAll(name, "peer peer", "peer")
	}
	return fmt.Errorf("%w (see `%s --help`)", err, name)
}

// helpCommand is `peer help`.
type helpCommand struct {
	Command []string `arg:"" optional:"" help:"The command, such as 'backup create'. Default: list all commands."`
}

// Run is the command with --help.
func (h *helpCommand) Run(ctx context.Context, parts Parts, std stdio.Streams) error {
	return run(ctx, append(h.Command, "--help"), parts, std)
}

// versionAsked lets people ask for the version as they ask most programs.
func versionAsked(args []string) []string {
	if args[0] == "--version" {
		return append([]string{"version"}, args[1:]...)
	}
	return args
}

// whichSet tells kubectl's set, as in `peer set image`, from our own. Flags, with values or without, may stand before it.
func whichSet(args []string) []string {
	for i, arg := range args {
		flag := strings.HasPrefix(arg, "-")
		if arg == "set" && slices.ContainsFunc(args[i+1:], func(a string) bool { return slices.Contains(settable, a) }) {
			return slices.Concat(args[:i], []string{setOnObjects}, args[i+1:])
		}
		if !flag && (i == 0 || !strings.HasPrefix(args[i-1], "-")) {
			break // another verb
		}
	}
	return args
}

// verbFirst lets kubectl's flags stand before the verb, as in
// `peer -n kube-system get pods`: kong would not know them there.
func verbFirst(args []string) []string {
	if !strings.HasPrefix(args[0], "-") || slices.Contains([]string{"-h", "--help"}, args[0]) || strings.HasPrefix(args[0], "--data-dir") {
		return args
	}
	for i, arg := range args {
		if isKubectl(arg) {
			return slices.Concat([]string{arg}, args[:i], args[i+1:])
		}
	}
	return args
}
