package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/wire/adminapi"
)

// UpgradeFlags are those of `peer upgrade` for an upgrade over SSH.
type UpgradeFlags struct {
	Host       string `help:"Upgrade over SSH, through this full peer. The client's default: one of the current context." placeholder:"[USER@]HOST"`
	From       string `help:"Over SSH: directory with the archives and SHA256SUMS. Default: this binary's directory." placeholder:"DIR"`
	Kubeconfig string `help:"Over SSH: the kubeconfig whose current context names the hosts. Default: kubectl's." placeholder:"FILE"`
	Yes        bool   `short:"y" help:"Over SSH: do not ask for confirmation."`
	SSHFlags
}

// OverSSH reports whether a flag is set that means nothing to an upgrade through the local peer.
func (f UpgradeFlags) OverSSH() bool { return f != UpgradeFlags{Yes: f.Yes} }

// UpgradeCommand is the client's `peer upgrade`. It uploads the archives to one full peer, and runs the new binary's own upgrade there.
type UpgradeCommand struct {
	DryRun  bool          `aliases:"check" help:"Show the plan, and change nothing."`
	Timeout time.Duration `help:"How long a host may wait for its turn; 0 means no timeout." default:"0s" placeholder:"DURATION"`
	UpgradeFlags
}

// Help implements kong.HelpProvider.
func (*UpgradeCommand) Help() string {
	return "Uploads the archives to one node, shows a plan, and upgrades one host at a time. Pods keep running. A host that does not become " +
		"healthy is rolled back. Run it again to continue after an interruption.\n\n" +
		"\tpeer upgrade --dry-run\n" +
		"\tpeer upgrade --yes --from dist --host root@a"
}

// Run upgrades the cluster.
func (c *UpgradeCommand) Run(ctx context.Context, std stdio.Streams) error {
	r := &run{Command: &Command{Consent: stdio.Consent{Yes: c.Yes, DryRun: c.DryRun}, SSHFlags: c.SSHFlags}, std: std}
	r.From = c.From
	r.Kubeconfig = c.Kubeconfig
	defer r.close()
	h, err := r.upgrader(ctx, c.Host)
	if err != nil {
		return r.unchanged(err)
	}
	files, err := r.uploadArchives(ctx, h)
	if err != nil {
		return r.unchanged(h.failure(err))
	}
	upgrade := func(flags ...string) error {
		h.shell.Follow(func(line string) { r.print(r.std.Out, line) })
		_, err := h.shell.Run(ctx, h.peer(slices.Concat([]string{"upgrade"}, flags, files)...))
		return h.failure(err)
	}
	if err = upgrade("--check"); err == nil {
		r.print(r.std.Out, "No service pauses: pods keep running while their peer restarts.")
		err = r.approve(ctx, "Upgrade?")
	}
	if err != nil {
		return r.unchanged(err)
	}
	if err = upgrade("--timeout", c.Timeout.String()); err != nil && ctx.Err() != nil {
		return errors.New("interrupted: an upgrade that has begun on a host continues there; run the same command again for the other hosts")
	}
	return err
}

// upgrader connects to the full peer that drives the upgrade.
func (r *run) upgrader(ctx context.Context, named string) (*host, error) {
	if named == "" {
		h, err := r.recordedPeer(ctx, "")
		if err != nil {
			return nil, withAdvice("name a full peer with --host", err)
		}
		return h, nil
	}
	r.Hosts = []string{named}
	if err := r.open(ctx); err != nil {
		return nil, err
	}
	h := r.hosts[0]
	err := h.checkMember(ctx)
	if err == nil && !h.servesAPI() {
		err = errors.New("it is a guest or a witness: name a full peer")
	}
	return h, h.failure(err)
}

// uploadArchives stages the archive for the host, and puts those for the cluster's other architectures beside it. It returns the files to install.
func (r *run) uploadArchives(ctx context.Context, h *host) (files []string, err error) {
	dir, err := r.archiveDir()
	if err != nil {
		return nil, err
	}
	others, err := h.otherArchives(ctx, dir)
	if err != nil {
		return nil, err
	}
	if h.archive, err = findArchive(dir, h.arch()); err != nil {
		return nil, err
	}
	if err := r.stage(ctx, h); err != nil {
		return nil, err
	}
	files = []string{h.binary}
	for _, a := range others {
		name := path.Join(h.staged, filepath.Base(a.path))
		file, err := os.Open(a.path)
		if err != nil {
			return nil, err
		}
		script := fmt.Sprintf(`cat >%[1]s; echo %[2]s | sha256sum -c >/dev/null`, connect.Quote(name), connect.Quote(a.sum+"  "+name))
		_, err = h.shell.Feed(ctx, script, r.uploading(h, a, file), a.size)
		if err := errors.Join(err, file.Close()); err != nil {
			return nil, err
		}
		files = append(files, name)
	}
	return files, nil
}

// otherArchives finds the archives for the architectures that the host does not have. That of a witness is unknown, because it has no Node.
// It refuses a cluster with a node that is too old.
func (h *host) otherArchives(ctx context.Context, dir string) (archives []*archive, err error) {
	status, err := h.status(ctx)
	if err != nil {
		return nil, err
	}
	nodes, err := h.checkNodes(ctx, status)
	if err != nil {
		return nil, err
	}
	hasWitness := slices.ContainsFunc(status.Peers, func(p adminapi.PeerStatus) bool { return p.Witness && !p.Gone() })
	for _, arch := range []string{"amd64", "arm64"} {
		needed := slices.ContainsFunc(nodes, func(node corev1.Node) bool { return node.Status.NodeInfo.Architecture == arch })
		if arch == h.arch() || !needed && !hasWitness {
			continue
		}
		a, err := findArchive(dir, arch)
		switch {
		case err == nil:
			archives = append(archives, a)
		case needed || !errors.Is(err, errNoArchive):
			return nil, err
		}
	}
	return archives, nil
}
