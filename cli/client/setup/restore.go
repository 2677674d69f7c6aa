package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/backupview"
	"shoal/cli/client/connect"
	"shoal/cli/client/setup/remote"
	"shoal/cli/client/stdio"
	"shoal/internal/moment"
	"shoal/internal/textfile"
	"shoal/peer/backup/target"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

// RestoreCommand is `peer backup restore-cluster` onto hosts.
type RestoreCommand struct {
	Location string   `arg:"" help:"A bucket, or a directory or file on the first host."`
	Hosts    []string `arg:"" optional:"" name:"host" help:"[USER@]HOST[:PORT], or an SSH alias."`
	KeyFile  string   `help:"File with the secret key from 'peer backup key'." placeholder:"FILE"`
	At       string   `help:"Use the last backup up to this time, such as 2d. Default: the newest." placeholder:"TIME"`
	clusterFlags
	installFlags
	stdio.Consent
	SSHFlags
}

// OverSSH reports whether a host is named, or a flag is set that only applies to named hosts.
func (c *RestoreCommand) OverSSH() bool {
	return len(c.Hosts)+len(c.Guest) > 0 || c.Name+c.Kubeconfig != "" || c.ReplicatedVolumes ||
		c.installFlags != installFlags{} || c.SSHFlags != SSHFlags{}
}

// Run restores the cluster onto the hosts.
func (c *RestoreCommand) Run(ctx context.Context, std stdio.Streams) error {
	switch {
	case c.Location == "": // or a new, empty cluster would be created
		return errors.New("the location is empty")
	case len(c.Hosts) == 0:
		return errors.New("the hosts are missing: peer backup restore-cluster LOCATION HOST..., or use --this-host")
	}
	r := &run{
		Command: &Command{
			Hosts: c.Hosts, clusterFlags: c.clusterFlags, installFlags: c.installFlags, Consent: c.Consent, SSHFlags: c.SSHFlags,
		},
		restoreOptions: restoreOptions{location: c.Location, keyFile: c.KeyFile, at: c.At}, std: std,
	}
	defer r.close()
	var err error
	if r.restoring, err = r.newRestoration(); err != nil {
		return r.unchanged(err)
	}
	return r.setUp(ctx)
}

// restoreOptions select the backup that a run restores.
type restoreOptions struct{ location, keyFile, at string }

// restoration is the state of a restore. The first host reads the backup, because it has the binary that can.
type restoration struct {
	// secrets is the input of a script that begins with readSecrets.
	secrets string
	ca      []byte
	plan    backupplan.RestorePlan
	// moves has the new node of the local volumes of each node that gets no host.
	moves map[string]string
	// unconfirmed says that the first host has a cluster, whose peer was not running when the plan was made.
	unconfirmed bool
}

// readSecrets leaves the key on standard input. So no secret is in a command line or on a host's disk.
const readSecrets = "read -r AWS_ACCESS_KEY_ID; read -r AWS_SECRET_ACCESS_KEY; read -r AWS_SESSION_TOKEN; " +
	"export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN; "

// newRestoration reads the key, and the credentials of a bucket.
func (f restoreOptions) newRestoration() (*restoration, error) {
	if _, err := target.ParseAddress(f.location); err != nil {
		return nil, fmt.Errorf("the backup location: %w", err)
	}
	var keys target.Credentials
	var key string
	var err error
	if target.IsBucket(f.location) {
		if keys, err = target.FromEnvironment(); err != nil {
			return nil, err
		}
	}
	if f.keyFile != "" {
		if key, err = textfile.Read(f.keyFile); err != nil {
			return nil, fmt.Errorf("--key-file: %w", err)
		}
		if !strings.Contains(key, "AGE-SECRET-KEY-1") {
			return nil, fmt.Errorf("%s holds no secret key, a line that begins with AGE-SECRET-KEY-1", f.keyFile)
		}
	}
	lines := []string{keys.AccessKey, keys.SecretKey, keys.SessionToken}
	for i, line := range lines {
		lines[i] = strings.Join(strings.Fields(line), " ")
	}
	return &restoration{secrets: strings.Join(append(lines, key), "\n"), ca: keys.CA}, nil
}

// withBackup runs a command of the first host's binary on the backup location.
func (r *run) withBackup(ctx context.Context, args ...string) (string, error) {
	first := r.hosts[0]
	script := readSecrets
	if ca := r.restoring.ca; len(ca) > 0 {
		text, err := textfile.Decode(ca)
		if err != nil {
			return "", fmt.Errorf("AWS_CA_BUNDLE %w", err)
		}
		script += `export AWS_CA_BUNDLE="$(mktemp)"; trap 'rm -f "$AWS_CA_BUNDLE"' EXIT; printf %s ` + connect.Quote(text) + ` >"$AWS_CA_BUNDLE"; `
	}
	args = append(args, r.location)
	if r.keyFile != "" {
		args = append(args, "--key-file=-")
	}
	secrets := r.restoring.secrets
	return first.shell.Feed(ctx, script+first.peer(args...), strings.NewReader(secrets), int64(len(secrets)))
}

// planRestore reads the backup, checks the hosts against it, and prints the plan.
func (r *run) planRestore(ctx context.Context, members []adminapi.PeerStatus) error {
	first := r.hosts[0]
	plan := &r.restoring.plan
	r.say(first, "reading the backup")
	if err := r.readPlan(ctx, r.at); err != nil {
		return first.failure(err)
	}
	if len(members) > 0 {
		if err := r.continueRestore(ctx); err != nil {
			return first.failure(err)
		}
	}
	r.restoring.unconfirmed = first.clusterID != "" && len(members) == 0
	r.restoring.moves = assign(r.hosts, plan, members)
	if err := r.each(newHosts(r.hosts), func(h *host) error { return r.checkForRestore(ctx, h) }); err != nil {
		return err
	}
	if len(plan.Ranges) >= 2 {
		kept := clusterCIDRs{plan.Ranges[0], plan.Ranges[1], plan.Ranges[2:]}
		if err := r.useCIDRs(ctx, kept, "the backup's CIDR %s, which a restore keeps"); err != nil {
			return err
		}
	}
	r.printPlan()
	return nil
}

func (r *run) readPlan(ctx context.Context, at string) error {
	first := r.hosts[0]
	plan := &r.restoring.plan
	out, err := r.withBackup(ctx, "backup", "restore-cluster", "--this-host", "--plan", "--at="+at)
	if err != nil && strings.Contains(err.Error(), "unknown flag --plan") { // For 0.7: only its former command has the flag.
		out, err = r.withBackup(ctx, "restore", "--plan", "--at="+at)
	}
	*plan = backupplan.RestorePlan{}
	if err == nil {
		err = json.Unmarshal([]byte(out), plan)
	}
	if err == nil && first.clusterID != "" && first.clusterID != plan.Cluster {
		err = fmt.Errorf("it belongs to cluster %s, and the backup is of cluster %s: to reuse the host, first run `peer uninstall` there",
			first.clusterID, plan.Cluster)
	}
	return err
}

// namesFile reports whether the location is one backup, and not a directory or bucket.
func (f restoreOptions) namesFile() bool {
	return strings.HasSuffix(strings.Split(f.location, "?")[0], ".backup")
}

// continueRestore is for a first host whose cluster runs. Its objects are not restored again, so the plan must be that of the same backup.
func (r *run) continueRestore(ctx context.Context) error {
	at, err := r.continueAt(r.restoring.plan)
	if err != nil || at == "" {
		return err
	}
	return r.readPlan(ctx, at)
}

// continueAt returns the time of the backup that a running cluster was restored from, or "" if the plan will do.
func (f restoreOptions) continueAt(plan backupplan.RestorePlan) (string, error) {
	const startOver = "and a restore replaces no objects or data. To start over from %s, remove Shoal and its data from all hosts with " +
		"`peer uninstall`, and run this command again"
	restored, scheduled := target.ParseName(plan.RestoredFrom)
	switch {
	case plan.RestoredFrom == plan.Backup || plan.RestoredFrom == "" && f.at == "":
		return "", nil
	case plan.RestoredFrom == "":
		return "", fmt.Errorf("its cluster is running, "+startOver+
			". To restore only missing data: peer backup restore-volume --all --at TIME", plan.Backup)
	case f.at != "" || f.namesFile() || !scheduled:
		return "", fmt.Errorf("its cluster was restored from %s, "+startOver, plan.RestoredFrom, plan.Backup)
	}
	return backupplan.Stamp(restored.Time), nil // the original has made another backup since
}

func (r *run) printPlan() {
	plan := r.restoring.plan
	r.print(r.std.Out, fmt.Sprintf("Plan: restore cluster %s from %s.", plan.Cluster, plan.Backup))
	for _, h := range r.hosts {
		r.print(r.std.Out, fmt.Sprintf("  %s is node %s", h.target, h.name()))
	}
	for _, node := range plan.Nodes {
		if to := r.restoring.moves[node.Name]; to != "" {
			r.print(r.std.Out, fmt.Sprintf("  node %s gets no host: its local volumes go to node %s", node.Name, to))
		} else if !slices.ContainsFunc(r.hosts, func(h *host) bool { return h.name() == node.Name }) {
			r.print(r.std.Out, fmt.Sprintf("  node %s is not among the hosts", node.Name))
		}
	}
	_ = backupview.Print(r.std.Out, backupplan.Condense(plan.Items)) // as for the other lines
	for line := range strings.SplitSeq(backupview.WhatRuns(&plan), "\n") {
		r.print(r.std.Out, line)
	}
}

// misquotesAt reports whether a line says that the data is newer than --at, although it is not newer than the time that the user has chosen.
// The host gets the time of the planned backup instead of that one.
func (f restoreOptions) misquotesAt(line string, plan backupplan.RestorePlan, now time.Time) bool {
	if !strings.HasPrefix(line, backupview.LaterData) {
		return false
	}
	at, err := moment.Parse(strings.Replace(f.at, " UTC", "Z", 1), now)
	return err != nil || !slices.ContainsFunc(plan.Items, func(item backupplan.Item) bool { return item.Time.Truncate(time.Millisecond).After(at) })
}

// follow runs a command on the backup location, and shows its output as it comes. Lines that begin with until, and all later ones, are left out.
func (r *run) follow(ctx context.Context, until string, args ...string) error {
	first := r.hosts[0]
	shown := true
	first.shell.Follow(func(line string) {
		shown = shown && (until == "" || !strings.HasPrefix(line, until))
		if shown && line != "" && !r.misquotesAt(line, r.restoring.plan, time.Now()) {
			r.say(first, "%s", line)
		}
	})
	_, err := r.withBackup(ctx, args...)
	return err
}

// restoreObjects restores the cluster on its first host, and starts the peer. The configuration comes first: after an interruption the host
// counts as a member, and is only started.
func (r *run) restoreObjects(ctx context.Context, h *host) error {
	if err := h.write(ctx, configPath, h.config.advertising(h.advertise)); err != nil {
		return err
	}
	args := []string{"backup", "restore-cluster", "--this-host", "--node-name", h.name()}
	if taken := r.restoring.plan.Time; !taken.IsZero() && !r.namesFile() {
		args = append(args, "--at", taken.Format(time.RFC3339)) // the original may have made another backup since the plan
	}
	if err := r.follow(ctx, "Restored the cluster's objects", args...); err != nil {
		return err
	}
	if _, err := h.shell.Run(ctx, "systemctl enable --quiet peer; systemctl restart peer"); err != nil {
		return err
	}
	return r.await(ctx, h)
}

// workloadTimeout is how long the restored workloads may take to become ready.
const workloadTimeout = "10m"

// restoreData restores the images and volumes, and waits for the workloads.
func (r *run) restoreData(ctx context.Context) error {
	first := r.hosts[0]
	if r.restoring.unconfirmed {
		err := r.readPlan(ctx, r.at)
		if err == nil {
			err = r.continueRestore(ctx)
		}
		if err != nil {
			return first.failure(err)
		}
	}
	for _, node := range slices.Sorted(maps.Keys(r.restoring.moves)) {
		err := r.follow(ctx, "Missing:", "backup", "restore-volume", "--yes", "--node", node, "--to", r.restoring.moves[node])
		if _, refused := errors.AsType[*remote.ScriptError](err); err != nil && !refused { // the next step lists what is missing
			return first.failure(err)
		}
	}
	args := []string{"backup", "restore-volume", "--yes", "--all", "--wait", workloadTimeout}
	if len(r.restoring.moves) > 0 && !r.restoring.lacksGuests(r.hosts) {
		args = append(args, "--to", first.name()) // so that a volume that could not be moved fails with its cause
	}
	err := r.follow(ctx, "", args...)
	r.print(r.std.Out, "Scheduled backups are off, so that a drill leaves the original's backups alone. `peer backup list` says how to resume them.")
	return first.failure(err)
}
