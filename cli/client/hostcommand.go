package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"shoal/cli/client/composecmd"
	"shoal/cli/client/connect"
	"shoal/cli/client/setup"
	"shoal/cli/client/stdio"
	"shoal/internal/manual"
	"shoal/internal/renamed"
	"shoal/internal/warning"
)

// nodeChoice says on which node the client runs a command of a node's binary.
type nodeChoice int

const (
	// notRun is for commands that start processes or use files on the node. The client only prints the ssh command.
	notRun nodeChoice = iota
	// onAnyPeer is for commands that act on the cluster.
	onAnyPeer
	// onAnotherPeer is onAnyPeer, except for the node that an argument names, which may be compromised.
	onAnotherPeer
	// onNamedHost is for commands that act on the node itself.
	onNamedHost
)

// nodeChoices has the commands that the client runs over SSH, because they issue keys or act on one node.
var nodeChoices = map[string]nodeChoice{
	"token": onAnyPeer, "kubeconfig": onAnyPeer, "rotate": onAnyPeer,
	"revoke": onAnotherPeer, "set-trust": onAnotherPeer,
	"leave": onNamedHost, "uninstall": onNamedHost, "fix-firewall": onNamedHost, "recover": onNamedHost, "audit": onNamedHost,
	"image import": onNamedHost, "image list": onNamedHost,
}

// hostCommand stands in for a command of a node's binary. The node parses the arguments, so the node's version decides which are valid.
type hostCommand struct {
	Args []string `arg:"" optional:""`
}

// Run runs the command on a node, and exits as the command does.
func (h *hostCommand) Run(ctx context.Context, program *Program, parsed *kong.Context, source *connect.Source, std stdio.Streams) error {
	name := strings.TrimPrefix(parsed.Selected().FullPath(), "peer ")
	if slices.Contains(h.Args, "--help") || slices.Contains(h.Args, "-h") {
		return printHostHelp(std.Out, program, name, h.Args)
	}
	if nodeChoices[name] == notRun {
		return sshLineError(source, name, h.Args)
	}
	ctx, stop := interruptible(ctx)
	defer stop()
	return runOverSSH(ctx, name, h.Args, std)
}

// runOverSSH takes the client's own flags from the words, and passes the others on.
func runOverSSH(ctx context.Context, name string, words []string, std stdio.Streams) error {
	// For 0.7: the node would take a deleted flag of these commands for one that the old client has sent, and accept it.
	if err := renamed.Check(slices.Concat([]string{name}, words)); err != nil && (name == "leave" || name == "uninstall") {
		return err
	}
	args := arguments{words: words}
	node := setup.NodeCommand{Host: args.take("--host"), Kubeconfig: args.take("--kubeconfig"), Context: args.take("--context")}
	node.Identity = args.take("--identity", "-i")
	node.SSHConfig = args.take("--ssh-config", "-F")
	switch {
	case args.err != nil:
		return args.err
	case nodeChoices[name] == onNamedHost && node.Host == "":
		return fmt.Errorf("`peer %s` acts on one node: name it with --host", name)
	case nodeChoices[name] == onAnotherPeer:
		for _, word := range args.words {
			node.Avoid = append(node.Avoid, strings.TrimPrefix(word, "node/"))
		}
	}
	err := runOnNode(ctx, node, name, args, std)
	if exit, exited := errors.AsType[setup.ExitStatus](err); exited {
		return &composecmd.ExitError{Code: int(exit)} // the node has printed the reason
	}
	return err
}

// runOnNode keeps the files that a command names on this machine.
func runOnNode(ctx context.Context, node setup.NodeCommand, name string, args arguments, std stdio.Streams) error {
	path := strings.Fields(name)
	switch name {
	case "kubeconfig":
		return fetchKubeconfig(ctx, node, args, std)
	case "volume passphrase":
		if file := args.take("--passphrase-file"); file != "" {
			return upload(ctx, node, slices.Concat(path, []string{"--passphrase-file", "/dev/stdin"}, args.words), file, std)
		}
	case "image import":
		for _, file := range args.words {
			if err := upload(ctx, node, append(path, "-"), file, std); err != nil {
				return err
			}
		}
		if len(args.words) > 0 {
			return nil
		}
	}
	if args.err != nil {
		return args.err
	}
	return node.Run(ctx, slices.Concat(path, args.words), std)
}

// upload runs a command with a file as its standard input. The file - is the client's own input.
func upload(ctx context.Context, node setup.NodeCommand, words []string, file string, std stdio.Streams) error {
	node.Input = std.In
	if file != "-" {
		input, err := os.Open(file)
		if err != nil {
			return err
		}
		defer input.Close()
		node.Input = input
	}
	return node.Run(ctx, words, std)
}

// fetchKubeconfig issues a kubeconfig on a node, and gives it the addresses at which this machine reaches the peers.
func fetchKubeconfig(ctx context.Context, node setup.NodeCommand, args arguments, std stdio.Streams) error {
	revokes := slices.ContainsFunc(args.words, func(word string) bool { return strings.HasPrefix(word, "--revoke") })
	if revokes {
		return node.Run(ctx, slices.Concat([]string{"kubeconfig"}, args.words), std)
	}
	file := args.take("--output", "-o")
	if args.err != nil {
		return args.err
	}
	var issued bytes.Buffer
	if err := node.Run(ctx, slices.Concat([]string{"kubeconfig"}, args.words), stdio.Streams{In: std.In, Out: &issued, Err: std.Err}); err != nil {
		return err
	}
	text, err := node.WithKnownServers(issued.Bytes())
	if err != nil {
		return err
	}
	return WriteKubeconfig(std, file, text)
}

// WriteKubeconfig writes the result of `peer kubeconfig` to a file that only its owner can read, or without a file to the standard output.
func WriteKubeconfig(std stdio.Streams, file string, text []byte) error {
	if file == "" {
		_, err := std.Out.Write(text)
		return err
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return fmt.Errorf("write the kubeconfig: %w", err)
	}
	if format := strings.ToLower(file); format == "json" || format == "yaml" {
		fmt.Fprintln(std.Err,
			warning.Surprise.Sentencef("-o names a file, not a format. The credentials are now in the file ./%s; omit -o to print them.", file))
	}
	return os.Chmod(file, 0o600) // an existing file keeps its mode otherwise
}

// arguments are the words of a command line from which the client takes its own flags.
type arguments struct {
	words []string
	err   error
}

// take removes a flag that has a value, and returns the last value.
func (a *arguments) take(names ...string) (value string) {
	var rest []string
	for i := 0; i < len(a.words); i++ {
		word := a.words[i]
		name, joined, hasValue := strings.Cut(word, "=")
		switch {
		case word == "--":
			a.words = append(rest, a.words[i:]...)
			return value
		case hasValue && slices.Contains(names, name):
			value = joined
		case len(word) > 2 && slices.Contains(names, word[:2]): // -oFILE
			value = word[2:]
		case !slices.Contains(names, word):
			rest = append(rest, word)
			continue
		case i+1 < len(a.words):
			i++
			value = a.words[i]
		default:
			value = ""
		}
		if value == "" { // as from an unset variable; the default may be another cluster
			a.err = fmt.Errorf("%s needs a value", names[0])
		}
	}
	a.words = rest
	return value
}

// sshLineError says how to run a command that the client does not run.
func sshLineError(source *connect.Source, name string, args []string) error {
	if name == "join" {
		return errors.New("this is the client, which runs no peer: create a cluster with `peer setup`, or add a host with `peer node add`")
	}
	line := connect.Login{Target: "NODE", Sudo: true, Binary: "peer"}
	if loader, _, err := (connect.Flags{}).Load(source); err == nil {
		if raw, err := loader.RawConfig(); err == nil {
			line = connect.LoginOf(&raw, line)
		}
	}
	return fmt.Errorf("`peer %s` runs on a node:\n\n  %s", name, stdio.Plain(line.Command(append(strings.Fields(name), args...))))
}

const sshFlagsHelp = `
  --host NODE|[USER@]HOST   the node
  --context NAME            the cluster; default: the current context
  --kubeconfig FILE         the kubeconfig with the logins that peer setup saved
  -i FILE, -F FILE          private key and configuration, as for ssh

Manual: peer help command-line run-node-commands-from-the-client
`

// printHostHelp prints a command's section of the CLI reference, which needs no connection.
func printHostHelp(out io.Writer, program *Program, name string, args []string) error {
	for _, command := range []string{name + " " + args[0], name} { // the first argument may be a subcommand
		excerpt, err := manual.Open(program.pages(), manual.Ref{Topic: "cli", Section: manual.Anchor("peer "+command, nil)})
		if err == nil {
			if err := printExcerpt(out, excerpt); err != nil {
				return err
			}
			break
		}
	}
	note := "The client runs this command on a full peer, over SSH. Its own flags are:\n" + sshFlagsHelp
	switch nodeChoices[name] {
	case notRun:
		note = "Only a node's binary has this command.\n"
	case onNamedHost:
		note = "The client runs this command over SSH, on the node that --host names. Its own flags are:\n" + sshFlagsHelp
	}
	_, err := io.WriteString(out, "\n"+note)
	return err
}
