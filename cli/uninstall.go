package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/peer/maintenance/uninstall"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
)

// uninstallCommand removes Shoal from this host.
type uninstallCommand struct {
	stdio.Consent
	KeepData bool     `help:"Only stop all processes and undo changes to the host, as a reboot would. A peer that is started later resumes from the data directory."`
	Allow    []string `enum:"data-loss" placeholder:"RISK" help:"data-loss: continue even if data exists only on this host: persistent volumes, the state of a single-peer cluster, or replicas that cannot be moved."`
}

func (u *uninstallCommand) losesData() bool { return slices.Contains(u.Allow, "data-loss") }

// member describes this host's membership in a cluster.
type member struct {
	peer, cluster string // empty if the host is in no cluster
	process       int    // the peer's PID, or 0 if it is not running
	alone         bool   // the cluster has no other peer, as far as this one knows
	guest         bool
	removed       bool   // the cluster has removed this peer
	noHandover    string // why the peer cannot hand over its replicas, or "" if it can
}

// Run shows the plan, asks for confirmation, removes the peer from its cluster, and cleans up the host. It can be repeated after an
// interruption.
func (u *uninstallCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if os.Geteuid() != 0 {
		return errors.New("uninstalling needs root: use sudo")
	}
	here, err := findInstallation(root.DataDir)
	if err != nil {
		return err
	}
	root.DataDir = here.dataDir
	found, err := uninstall.Find(root.DataDir)
	if errors.Is(err, uninstall.ErrNoData) {
		if u.KeepData || len(here.files) == 0 && !firewallConsent(root.DataDir).Given() {
			fmt.Fprintf(std.Out, "%v: there is nothing to remove\n", err)
			return nil
		}
		found = nil
	} else if err != nil {
		return err
	}
	self, err := u.membership(ctx, root)
	if err != nil {
		return err
	}
	if err := u.describe(std.Out, self, found, here); err != nil {
		return err
	}
	if found != nil && len(found.OtherDisks) > 0 && !u.KeepData {
		fmt.Fprintf(std.Out, "The local volumes in %s are not deleted. Their pods cannot start on another node.\n",
			strings.Join(found.OtherDisks, ", "))
	}
	if err := u.checkDataLoss(ctx, root, self, found); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if u.DryRun {
		_, err := fmt.Fprintln(std.Out, stdio.DryRunNote)
		return err
	}
	if err := u.ConfirmPiped(ctx, std, "Go on?"); err != nil {
		return err
	}
	return u.remove(ctx, root, std, self, found, here)
}

// membership reads the membership from the data directory, and from the peer if it is running.
func (u *uninstallCommand) membership(ctx context.Context, root *grammar) (member, error) {
	process, err := root.local().Process(ctx)
	if err != nil && !errors.Is(err, adminapi.ErrNotRunning) {
		return member{}, err
	}
	self, err := pki.Load(root.DataDir, time.Now())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return member{process: process}, nil
	case err != nil && u.losesData():
		return member{process: process}, nil
	case err != nil:
		return member{}, fmt.Errorf("cannot read which cluster this host belongs to: %w; use --allow data-loss to uninstall anyway", err)
	}
	m := member{peer: self.Name, cluster: self.Cluster().ID, process: process, guest: self.Guest()}
	if process == 0 {
		m.alone = !m.guest && !knowsOthers(root.DataDir)
		return m, nil
	}
	if u.KeepData {
		return m, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	status, err := root.local().Status(ctx)
	if err != nil {
		return member{}, err
	}
	m.applyStatus(status)
	return m, nil
}

// applyStatus sets removed, alone and noHandover from the running peer's status.
func (m *member) applyStatus(status *adminapi.Status) {
	others := 0
	for _, peer := range status.Peers {
		if peer.PeerID == status.PeerID {
			m.removed = peer.State == adminapi.PeerRemoved
		} else if !peer.Gone() {
			others++
		}
	}
	m.alone = others == 0 && !m.removed
	lost := slices.ContainsFunc(status.Shards, func(shard adminapi.ShardStatus) bool { return shard.Lost })
	if status.Guest && status.Feeder == "" || !m.removed && lost {
		m.noHandover = strings.Join(status.Problems, "; ")
	}
}

// describe prints the list of things to remove.
func (u *uninstallCommand) describe(out io.Writer, self member, found *uninstall.Remains, here *installation) error {
	switch {
	case u.KeepData:
		fmt.Fprintln(out, "This stops all Shoal processes on this host and keeps the data:")
	case self.removed:
		fmt.Fprintf(out, "Cluster %s has already removed %s. This removes from this host:\n", self.cluster, self.peer)
	case self.alone:
		fmt.Fprintf(out, "This deletes cluster %s, whose only peer is %s, and removes from this host:\n", self.cluster, self.peer)
	case self.peer != "":
		fmt.Fprintf(out, "This takes %s out of cluster %s and removes from this host:\n", self.peer, self.cluster)
	default:
		fmt.Fprintln(out, "This removes from this host:")
	}
	table := stdio.NewTable(out, "", "") // no column headings
	row := func(what string, list []string) {
		for i, item := range list {
			if i > 0 {
				what = ""
			}
			table.Row(what, item)
		}
	}
	if found != nil {
		row("pods", found.Pods)
		row("network", found.Network)
		if u.KeepData {
			row("folders", found.Folders[:len(found.Folders)-1])
		} else {
			row("folders", found.Folders)
			row("your files", found.Owned)
		}
	}
	if firewallConsent(here.dataDir).Given() {
		row("firewall", []string{"the exceptions of peer fix-firewall"})
	}
	if !u.KeepData {
		row("program", here.files)
	}
	if err := table.Print(out); err != nil {
		return err
	}
	fmt.Fprintln(out)
	return nil
}

// checkDataLoss returns an error if the uninstall would lose data, unless --allow data-loss allows that.
func (u *uninstallCommand) checkDataLoss(ctx context.Context, root *grammar, self member, found *uninstall.Remains) error {
	if u.KeepData || u.losesData() || found == nil {
		return nil
	}
	if len(found.Volumes) > 0 {
		return fmt.Errorf("persistent volumes exist only on this host: copy what you need from %s, then use --allow data-loss",
			strings.Join(found.Volumes, ", "))
	}
	handsOver := self.process != 0 && !self.alone && !self.removed && self.noHandover == ""
	if !handsOver && len(found.LastCopies) > 0 {
		return fmt.Errorf("this host has the last in-sync replica of replicated volumes, in %s: run its peer until other nodes have taken them "+
			"over, or use --allow data-loss", strings.Join(found.LastCopies, ", "))
	}
	if self.alone {
		return fmt.Errorf("%s is the only peer of its cluster, and all data of the cluster would be lost: "+
			"save it with `peer backup create FILE --passphrase-file KEY`, then use --allow data-loss", self.peer)
	}
	if self.guest && (self.noHandover != "" || self.process == 0) {
		return fmt.Errorf("the guest %s cannot reach its cluster: run `peer revoke %[1]s` on a full peer, then use --allow data-loss", self.peer)
	}
	if self.noHandover != "" {
		return fmt.Errorf("%s cannot hand over its replicas: %s. If the other peers are permanently lost, use --allow data-loss",
			self.peer, self.noHandover)
	}
	if self.peer == "" || self.process != 0 {
		return nil
	}
	if err := checkQuorumWithout(ctx, root.DataDir); err != nil {
		return fmt.Errorf("%s is not running, so it cannot hand over its replicas, and the other peers did not confirm that they can do without it "+
			"(%w): start it and run this command again, or use --allow data-loss", self.peer, err)
	}
	return nil
}

// remove executes the uninstall. It skips anything that is already gone.
func (u *uninstallCommand) remove(ctx context.Context, root *grammar, std stdio.Streams, self member, found *uninstall.Remains,
	here *installation) error {
	progress := func(line string) { fmt.Fprintln(std.Out, line) }
	unit, err := findUnit(ctx, self.process, here.main)
	if err != nil {
		return err
	}
	if err := u.leave(ctx, root, self, progress); err != nil {
		return err
	}
	if err := unit.stop(ctx, !u.KeepData); err != nil {
		return err
	}
	if found != nil {
		lock, err := awaitExit(ctx, filepath.Join(root.DataDir, client.SocketName), self.process)
		if err != nil {
			return err
		}
		defer lock.Close()
		if err := found.Stop(ctx, progress); err != nil {
			return fmt.Errorf("%w; run this command again to remove the rest", err)
		}
	}
	if err := u.restoreFirewall(ctx, root.DataDir, found != nil); err != nil {
		return fmt.Errorf("%w; run this command again to remove the rest", err)
	}
	if u.KeepData {
		fmt.Fprintf(std.Out, "Shoal no longer runs on this host. The data stays in %s.\n", root.DataDir)
		return nil
	}
	if found != nil {
		if err := found.Delete(progress); err != nil {
			return fmt.Errorf("%w; run this command again to remove the rest", err)
		}
	}
	if err := here.remove(ctx); err != nil {
		return err
	}
	fmt.Fprintln(std.Out, "Nothing of Shoal is left on this host"+here.except()+".")
	return nil
}

// restoreFirewall removes the firewall exceptions. With --keep-data the consent is kept.
func (u *uninstallCommand) restoreFirewall(ctx context.Context, dataDir string, peerHasRun bool) error {
	consent := firewallConsent(dataDir)
	if u.KeepData || !consent.Given() {
		return consent.Remove(ctx)
	}
	err := consent.Withdraw(ctx)
	if err == nil && !peerHasRun {
		_ = os.Remove(dataDir) // it was created for the consent, unless it has other files
	}
	return err
}

// leave removes the peer from its cluster: through the peer itself if it is running, and otherwise through the other peers.
func (u *uninstallCommand) leave(ctx context.Context, root *grammar, self member, progress func(string)) error {
	switch {
	case u.KeepData || self.peer == "" || self.alone || self.removed:
		return nil
	case self.noHandover != "": // --allow data-loss was given
		progress("no other peer takes over; if the cluster has another peer later, run there: peer delete node " + self.peer)
		return nil
	case self.process != 0:
		if err := (leaveCommand{Allow: u.Allow}).leave(ctx, root.local(), progress); err != nil {
			return fmt.Errorf("%s could not leave its cluster: %w; nothing was removed. If the other peers are permanently lost, stop this peer "+
				"and run this command again with --allow data-loss", self.peer, err)
		}
		return nil
	}
	progress("telling the other peers that " + self.peer + " is gone")
	err := deleteNode(ctx, root.DataDir, self.peer)
	if err != nil && u.losesData() {
		progress(fmt.Sprintf("no other peer could be notified (%v); if there is one, run there: kubectl delete node %s", err, self.peer))
		return nil
	}
	return err
}
