package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"strconv"
	"strings"
	"time"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/setup"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
	"shoal/internal/moment"
	"shoal/internal/textfile"
	"shoal/peer/backup/target"
	"shoal/peer/wire/adminapi"
)

// backupReading has what the commands share that decrypt a backup. Only a node's binary can do that, so the client asks a peer.
type backupReading struct {
	Location string `arg:"" optional:"" help:"A bucket, or a directory on the nodes. Default: the 'backup-to' location."`
	KeyFile  string `help:"File with the secret key from 'peer backup key'; - for standard input." placeholder:"FILE"`
	connect.Flags
}

// decoder returns nil unless this process reads the backup. It does so only if it can, and if it needs no peer to find the location.
func (r *backupReading) decoder(root Root) BackupDecoder {
	if r.Location == "" || r.Flags != (connect.Flags{}) {
		return nil
	}
	decoder, _ := root.(BackupDecoder)
	return decoder
}

func (r *backupReading) location() BackupLocation {
	return BackupLocation{Location: r.Location, KeyFile: r.KeyFile}
}

// askPeer has a peer do a job.
func (r *backupReading) askPeer(ctx context.Context, job adminapi.BackupJob, source *connect.Source, std stdio.Streams) error {
	job.Location = r.Location
	maps.DeleteFunc(job.Flags, func(_, value string) bool { return value == "" })
	peer, err := admin(r.Flags, source)
	switch {
	case err != nil && job.Action != adminapi.RestoreVolume:
		return fmt.Errorf("%w. Without a cluster, run this command on any Linux host with Shoal's full package, and name the location", err)
	case err != nil:
		return err
	case r.Location != "" && !target.IsBucket(r.Location) && !path.IsAbs(r.Location):
		return fmt.Errorf("a peer reads the backups, so %q must be a bucket, or an absolute path on the nodes", r.Location)
	}
	if err := r.addSecrets(&job, std); err != nil {
		return err
	}
	if at := job.Flags["at"]; at != "" {
		if job.Flags["at"], err = withZone(at, time.Now()); err != nil {
			return fmt.Errorf("--at %w", err)
		}
	}
	return peer.BackupJobs().Run(ctx, job, stdio.Lines(std.Out))
}

// addSecrets adds the key, and the bucket's credentials if the environment has them. The cluster's own may not allow reading.
func (r *backupReading) addSecrets(job *adminapi.BackupJob, std stdio.Streams) (err error) {
	switch r.KeyFile {
	case "":
		return errors.New("--key-file is missing: scheduled backups are encrypted for the key from `peer backup key`")
	case "-":
		job.Key, err = textfile.ReadAll(std.In, 1<<20)
	default:
		job.Key, err = textfile.Read(r.KeyFile)
	}
	if err != nil {
		return fmt.Errorf("--key-file: %w", err)
	}
	if !strings.Contains(job.Key, "AGE-SECRET-KEY-1") {
		return fmt.Errorf("%s holds no secret key, a line that begins with AGE-SECRET-KEY-1", r.KeyFile)
	}
	if r.Location != "" && !target.IsBucket(r.Location) {
		return nil
	}
	credentials, err := target.FromEnvironment()
	if credentials.AccessKey != "" {
		job.Bucket = map[string][]byte{
			target.AccessKeyName: []byte(credentials.AccessKey), target.SecretKeyName: []byte(credentials.SecretKey),
			target.SessionTokenName: []byte(credentials.SessionToken), target.CAName: credentials.CA,
		}
	}
	return err
}

// withZone rewrites a time that depends on this machine's zone. It keeps the precision of a time without seconds.
func withZone(text string, now time.Time) (string, error) {
	if strings.HasSuffix(strings.TrimSpace(text), " UTC") {
		return text, nil
	}
	at, err := moment.Parse(text, now)
	if inUTC, _ := moment.Parse(text, now.UTC()); err != nil || inUTC.Equal(at) {
		return text, err
	}
	if strings.Count(text, ":") == 1 {
		return at.Format("2006-01-02T15:04Z07:00"), nil
	}
	return at.Format(time.RFC3339Nano), nil
}

type backupCheckCommand struct {
	backupReading
	At string `help:"Check the last backup at or before this time, such as 2d or 2026-12-24T18:00. Default: the newest." placeholder:"TIME"`
	PassphraseFlags
}

// Run fails unless the backup can be restored.
func (c *backupCheckCommand) Run(ctx context.Context, root Root, source *connect.Source, std stdio.Streams) error {
	if decoder := c.decoder(root); decoder != nil {
		return decoder.CheckBackup(ctx, ClusterBackup{BackupLocation: c.location(), PassphraseFlags: c.PassphraseFlags, At: c.At}, std)
	}
	if c.PassphraseFile != "" {
		return errors.New("only a node's binary reads a backup file with a passphrase: run it with the file as the location")
	}
	return c.askPeer(ctx, adminapi.BackupJob{Action: adminapi.CheckBackup, Flags: map[string]string{"at": c.At}}, source, std)
}

type backupVolumesCommand struct {
	backupReading
	VolumeListFlags
}

// Run lists the backups of each claim.
func (c *backupVolumesCommand) Run(ctx context.Context, root Root, source *connect.Source, std stdio.Streams) error {
	if decoder := c.decoder(root); decoder != nil {
		return decoder.ListVolumeBackups(ctx, VolumeListing{BackupLocation: c.location(), VolumeListFlags: c.VolumeListFlags}, std)
	}
	flags := map[string]string{"of": c.Of, "output": c.Output, "type": c.Type}
	return c.askPeer(ctx, adminapi.BackupJob{Action: adminapi.ListVolumes, Flags: flags}, source, std)
}

type restoreVolumeCommand struct {
	Claim string `arg:"" optional:"" help:"NAMESPACE/CLAIM, a volume, or a path that the Compose project mounts. Left out with --all and --node."`
	backupReading
	VolumeRestoreFlags
	Stage   load.Stage     `placeholder:"NAME" help:"With a path: a stage of the project."`
	Preview up.PreviewFlag `placeholder:"NAME" help:"With a path: a preview of the project."`
	stdio.Consent
}

// Destroys makes an empty flag an error.
func (c *restoreVolumeCommand) Destroys() bool { return !c.All && !c.DryRun }

// Run restores with --yes. On a terminal it checks first, and then asks.
func (c *restoreVolumeCommand) Run(ctx context.Context, root Root, source *connect.Source, std stdio.Streams) error {
	switch many := c.All || c.Node != ""; {
	case c.Stage != "" && (many || !isPath(c.Claim)):
		return errStageOfClaim
	case many && c.Location != "":
		return errors.New("--all and --node take only the location: peer backup restore-volume --all LOCATION")
	case many:
		c.Location = c.Claim
		c.Claim = ""
	case c.Claim == "":
		return errors.New("the claim is missing: peer backup restore-volume NAMESPACE/CLAIM. `peer backup list-volumes` lists the claims")
	case isPath(c.Claim):
		stored, err := (&up.Project{Stage: c.Stage, Flags: c.Flags}).FindDirectory(ctx, source, c.Claim)
		if err != nil {
			return fmt.Errorf("find the claim of the path %s: %w", c.Claim, err)
		}
		c.Claim = stored.Claim
	}
	return approveRestore(ctx, std, c.Consent, func(apply bool) error { return c.restore(ctx, apply, root, source, std) })
}

// restore makes one run, in this process or on a peer.
func (c *restoreVolumeCommand) restore(ctx context.Context, apply bool, root Root, source *connect.Source, std stdio.Streams) error {
	if decoder := c.decoder(root); decoder != nil && asksOwnPeer(*source) { // only the admin socket takes the restored data
		restore := VolumeRestore{BackupLocation: c.location(), VolumeRestoreFlags: c.VolumeRestoreFlags, Claim: c.Claim, Apply: apply}
		return decoder.RestoreVolume(ctx, restore, std)
	}
	flags := map[string]string{
		"all": strconv.FormatBool(c.All), "node": c.Node, "to": c.To, "of": c.Of, "at": c.At, "class": c.Class, "allow": strings.Join(c.Allow, ","),
		"wait": c.Wait.String(), "yes": strconv.FormatBool(apply), "dry-run": strconv.FormatBool(!apply),
	}
	return c.askPeer(ctx, adminapi.BackupJob{Action: adminapi.RestoreVolume, Claim: c.Claim, Flags: flags}, source, std)
}

// asksOwnPeer reports whether admin chooses the socket if no flag names a cluster.
func asksOwnPeer(source connect.Source) bool {
	source.Warn = nil // the call itself warns
	peer, err := admin(connect.Flags{}, &source)
	return err == nil && !peer.IsRemote()
}

// approveRestore is stdio.Consent.Approve for a restore, whose plan says itself that nothing was changed.
func approveRestore(ctx context.Context, std stdio.Streams, consent stdio.Consent, restore func(apply bool) error) error {
	if consent.Yes || consent.DryRun || !std.Interactive() {
		return restore(consent.Yes && !consent.DryRun)
	}
	if err := restore(false); err != nil {
		return err
	}
	if err := consent.Confirm(ctx, std, "Restore now?"); err != nil {
		return err
	}
	return restore(true)
}

type restoreClusterCommand struct {
	setup.RestoreCommand
	ThisHost bool   `help:"Restore only the objects, into this host's empty data directory, and list the remaining steps. Needs no SSH."`
	NodeName string `help:"With --this-host: the name of the node. Default: the hostname." placeholder:"NAME"`
	Plan     bool   `help:"With --this-host: only print what a restore over SSH needs to know about the backup, as JSON." hidden:""`
	PassphraseFlags
}

// Help implements kong.HelpProvider.
func (*restoreClusterCommand) Help() string {
	return "Installs Shoal over SSH, and restores the objects, keys, images and volumes. Run it again to continue after an interruption.\n\n" +
		"\tpeer backup restore-cluster /mnt/backups root@a root@b --key-file backup.key\n" +
		"\tpeer backup restore-cluster cluster.backup --this-host --passphrase-file passphrase.txt"
}

// Run restores the cluster.
func (c *restoreClusterCommand) Run(ctx context.Context, root Root, std stdio.Streams) error {
	decoder, onNode := root.(BackupDecoder)
	backup := ClusterBackup{BackupLocation: BackupLocation{Location: c.Location, KeyFile: c.KeyFile}, PassphraseFlags: c.PassphraseFlags, At: c.At}
	switch {
	case !c.ThisHost && c.NodeName+c.PassphraseFile != "":
		return errors.New("--node-name and --passphrase-file need --this-host")
	case !c.ThisHost && c.Plan:
		return errors.New("--plan needs --this-host; --dry-run shows the plan for the hosts")
	case !c.ThisHost:
		return c.RestoreCommand.Run(ctx, std)
	case c.OverSSH():
		return errors.New("--this-host takes no hosts, and no flags but --key-file, --passphrase-file, --at, --node-name and --dry-run")
	case !onNode:
		return errors.New("this is the client, which runs no peer: name the hosts instead of --this-host")
	case c.Plan:
		return decoder.PrintRestorePlan(ctx, backup, std)
	case c.DryRun:
		return decoder.CheckBackup(ctx, backup, std)
	}
	return decoder.RestoreObjects(ctx, backup, c.NodeName, std)
}
