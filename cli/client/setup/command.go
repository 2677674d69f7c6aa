// Package setup implements `peer setup`, which installs Shoal on hosts over SSH and makes them a cluster.
//
// It first inspects every host (facts.go), checks the hosts together (plan.go) and runs the binary's own checks from a temporary directory
// (check.go). Only then does it change hosts (install.go), test them (verify.go) and change the kubeconfig (kubeconfig.go). All state is
// on the hosts, so a second run continues where the first was interrupted.
//
// The package also has the other commands that work on hosts over SSH: `peer node` (nodecommands.go, remove.go, reboot.go), `peer backup
// restore-cluster` (restore.go), the client's `peer upgrade` (upgrade.go), and the client's way to run a node's commands (node.go).
package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/hostcheck"
	"shoal/cli/client/setup/remote"
	"shoal/cli/client/stdio"
)

// Command is `peer setup`. The subcommands of `peer node` and `peer backup restore-cluster` fill one in for their run.
type Command struct {
	Hosts []string `arg:"" name:"host" help:"[USER@]HOST[:PORT], or an SSH alias. The others join the first."`
	clusterFlags
	installFlags
	stdio.Consent
	SSHFlags
}

// clusterFlags are those of the commands that create a cluster.
type clusterFlags struct {
	Guest      []string `help:"A host that joins as a guest, without the cluster's keys. May be repeated." placeholder:"HOST" sep:"none"`
	Name       string   `help:"Name of the kubeconfig context. Default: shoal, or the cluster's existing context." placeholder:"NAME"`
	Kubeconfig string   `help:"The kubeconfig to update. Default: kubectl's." placeholder:"FILE"`

	ReplicatedVolumes bool `help:"Give new Compose volumes replicas on two hosts, so that their services survive the loss of a host."`
}

// installFlags are those of the commands that install Shoal on a host.
type installFlags struct {
	From         string `help:"Directory with the archives and SHA256SUMS. Default: this binary's directory." placeholder:"DIR"`
	AdvertiseSSH bool   `name:"advertise-ssh" help:"Let peers reach each other at the addresses that ssh connects to."`
	FixFirewall  bool   `help:"Run 'peer fix-firewall' on the hosts: allow pod traffic, and let published ports bypass the firewall."`
	NoPortCheck  bool   `help:"Do not test the ports between the hosts."`
}

// SSHFlags are passed on to ssh.
type SSHFlags struct {
	Identity  string `short:"i" help:"SSH private key, as for ssh -i." placeholder:"FILE"`
	SSHConfig string `short:"F" name:"ssh-config" help:"SSH configuration, as for ssh -F." placeholder:"FILE"`
}

// Help implements kong.HelpProvider.
func (*Command) Help() string {
	return "Checks all hosts before it changes one. Then installs Shoal, creates the cluster on the first host, joins the others, runs a " +
		"test pod on each, and switches your kubeconfig to the cluster. Run it again to continue after an interruption.\n\n" +
		"\tpeer setup root@a root@b root@c\n" +
		"\tpeer setup --from dist --name staging anna@192.168.77.10:2222\n" +
		"\tpeer setup root@a --guest root@shop-1 --guest root@shop-2"
}

// run is one execution of the command.
type run struct {
	*Command
	outageOptions
	restoreOptions
	// replacing says that the second host succeeds the first, which leaves.
	replacing bool

	std   stdio.Streams
	hosts []*host
	// helpers are further hosts, whose logins are from the kubeconfig.
	helpers []*host
	// member is the full peer through which `peer node add` joins the hosts. It is nil for other commands.
	member *host
	// passwords are those for sudo, which a rebooted host needs again.
	passwords map[remote.Target]string
	// restoring is nil unless a backup is restored.
	restoring *restoration

	printing sync.Mutex
}

// host is a host with its connection and what is known about it.
type host struct {
	facts
	target remote.Target
	shell  *remote.Shell
	// guest says that the host was named with --guest.
	guest bool
	// witness is known after checkMember.
	witness bool
	// sshHost and sshPort are what ssh connects to.
	sshHost, sshPort string
	// advertise is the address to write into the configuration, or empty.
	advertise string
	// flags are further keys to write into the configuration.
	flags []joinFlag
	// renamed says that nodeName is that of a node in a backup, and has to be written into the configuration.
	renamed bool
	// fixFirewall says that the user has consented at the prompt.
	fixFirewall bool
	// archive is what gets installed; nil if the installed binary is used.
	archive *archive
	// staged is the temporary directory with the unpacked archive.
	staged string
	report hostcheck.Report
}

// Run sets the hosts up.
func (c *Command) Run(ctx context.Context, std stdio.Streams) error {
	r := &run{Command: c, std: std}
	defer r.close()
	return r.setUp(ctx)
}

func (r *run) setUp(ctx context.Context) error {
	kubeconfig, err := r.check(ctx)
	if err != nil {
		return r.unchanged(err)
	}
	if err := r.install(ctx); err != nil {
		return fmt.Errorf("%w\nThe setup is incomplete: run the same command again to continue", err)
	}
	if r.restoring == nil {
		return r.connect(ctx, kubeconfig)
	}
	// The kubeconfig comes first: the user needs it to look into what is missing.
	return errors.Join(r.connect(ctx, kubeconfig), r.restoreData(ctx))
}

func (r *run) close() { _ = r.each(slices.Concat(r.hosts, r.helpers), (*host).disconnect) }

func (h *host) disconnect() error {
	if h.shell != nil {
		h.shell.Close()
	}
	return nil
}

// cleanup makes a host's shell remove the temporary directory and stop the port test's responder when the connection ends, however it ends.
const cleanup = `staged= responder=; trap '[ -z "$responder" ] || kill "$responder"; [ -z "$staged" ] || rm -rf "$staged"' EXIT`

// open connects to the hosts one at a time, because ssh and sudo may prompt.
func (r *run) open(ctx context.Context) error {
	for i, text := range slices.Concat(r.Hosts, r.Guest) {
		target, err := remote.ParseTarget(text)
		if err != nil {
			return err
		}
		r.hosts = append(r.hosts, &host{target: target, guest: i >= len(r.Hosts)})
	}
	var failures []error
	for _, h := range r.hosts {
		r.say(h, "connecting")
		err := r.dial(ctx, h)
		failures = append(failures, h.failure(err))
		if ctx.Err() != nil || errors.Is(err, exec.ErrNotFound) {
			break
		}
	}
	if err := checkLevels(r.hosts...); err != nil {
		return err
	}
	return errors.Join(failures...)
}

// dial connects to a host and inspects it.
func (r *run) dial(ctx context.Context, h *host) (err error) {
	ssh := r.ssh(ctx)
	if h.shell, err = ssh.Open(ctx, h.target); err == nil {
		h.sshHost, h.sshPort = ssh.Endpoint(ctx, h.target)
		err = h.shell.Define(ctx, cleanup)
	}
	if err == nil {
		h.facts, err = inspect(ctx, h.shell)
	}
	return err
}

func (r *run) ssh(ctx context.Context) remote.SSH {
	ssh := remote.SSH{Notices: func(t remote.Target, line string) { r.print(r.std.Err, t.String()+": "+line) }}
	if r.Identity != "" {
		ssh.Args = append(ssh.Args, "-i", r.Identity)
	}
	if r.SSHConfig != "" {
		ssh.Args = append(ssh.Args, "-F", r.SSHConfig)
	}
	if terminal, ok := r.std.In.(*os.File); ok && stdio.IsTerminal(terminal) {
		ssh.Password = func(t remote.Target, attempt int) (string, error) {
			if password, known := r.passwords[t]; known && attempt == 1 {
				return password, nil
			}
			if attempt > 1 {
				fmt.Fprintln(r.std.Err, "Sorry, try again.")
			}
			fmt.Fprintf(r.std.Err, "sudo password for %s: ", t.Destination())
			defer fmt.Fprintln(r.std.Err)
			password, err := stdio.ReadPassword(ctx, terminal)
			if r.passwords == nil {
				r.passwords = map[remote.Target]string{}
			}
			r.passwords[t] = password
			return password, err
		}
	}
	return ssh
}

// each runs a step on hosts in parallel, and returns all failures.
func (*run) each(hosts []*host, step func(*host) error) error {
	failures := make([]error, len(hosts))
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() { failures[i] = h.failure(step(h)) })
	}
	all.Wait()
	return errors.Join(failures...)
}

// failure names the host in an error, and escapes what the host printed.
func (h *host) failure(err error) error {
	if err == nil || isLevelError(err) {
		return err
	}
	lines := strings.Split(err.Error(), "\n")
	for i, line := range lines {
		lines[i] = stdio.Plain(line)
	}
	return errors.New(h.target.String() + ": " + strings.Join(lines, "\n"))
}

func (r *run) say(h *host, format string, args ...any) {
	r.print(r.std.Out, h.target.String()+": "+fmt.Sprintf(format, args...))
}

func (r *run) print(to io.Writer, line string) {
	r.printing.Lock()
	defer r.printing.Unlock()
	fmt.Fprintln(to, stdio.Plain(line))
}

// newHosts are those that belong to no cluster yet.
func newHosts(hosts []*host) []*host {
	return slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h.clusterID != "" })
}

// peer is the shell command that runs the host's binary on the host's data directory.
func (h *host) peer(args ...string) string {
	words := slices.Concat([]string{h.binary, "--data-dir", h.config.dataDir}, args)
	for i, word := range words {
		words[i] = connect.Quote(word)
	}
	return strings.Join(words, " ")
}

// decode runs a script and decodes the JSON that it prints.
func (h *host) decode(ctx context.Context, script string, result any) error {
	out, err := h.shell.Run(ctx, script)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), result)
}
