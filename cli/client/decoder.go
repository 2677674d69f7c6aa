package client

import (
	"context"
	"slices"
	"time"

	"shoal/cli/client/stdio"
)

// BackupDecoder does the work of the subcommands of `peer backup` that decrypt a backup. Only the Root of a node's binary implements it.
type BackupDecoder interface {
	// CheckBackup restores a backup into a temporary directory, reads all volumes and images, and says what the backup has and lacks.
	CheckBackup(ctx context.Context, backup ClusterBackup, std stdio.Streams) error
	// PrintRestorePlan prints a backupplan.RestorePlan as JSON.
	PrintRestorePlan(ctx context.Context, backup ClusterBackup, std stdio.Streams) error
	// RestoreObjects re-creates a cluster in this host's empty data directory. nodeName defaults to the hostname.
	RestoreObjects(ctx context.Context, backup ClusterBackup, nodeName string, std stdio.Streams) error
	// ListVolumeBackups prints the backups of each claim. It needs no cluster.
	ListVolumeBackups(ctx context.Context, listing VolumeListing, std stdio.Streams) error
	// RestoreVolume streams the data of volumes to the peer on this host.
	RestoreVolume(ctx context.Context, restore VolumeRestore, std stdio.Streams) error
}

// BackupLocation says where backups are, and what decrypts them.
type BackupLocation struct {
	// Location is a bucket, a directory, or a file in either.
	Location string
	// KeyFile is - for the standard input.
	KeyFile string
}

// ClusterBackup selects one backup of a cluster.
type ClusterBackup struct {
	BackupLocation
	PassphraseFlags
	// At is the value of --at.
	At string
}

// VolumeListing is a run of `peer backup list-volumes`.
type VolumeListing struct {
	BackupLocation
	VolumeListFlags
}

// VolumeListFlags are the own flags of `peer backup list-volumes`.
type VolumeListFlags struct {
	Of     string `help:"List only the backups of a claim (NAMESPACE/CLAIM) or of a volume." placeholder:"NAME"`
	Output string `short:"o" help:"Output format: text or json." enum:"text,json" default:"text"`
	Type   string `help:"local, replicated or all. Default: all, but replicated with -o json." enum:",local,replicated,all" default:""`
}

// VolumeRestore is a run of `peer backup restore-volume`.
type VolumeRestore struct {
	BackupLocation
	VolumeRestoreFlags
	// Claim is NAMESPACE/CLAIM or a volume. It is empty with All and Node.
	Claim string
	// Apply is false for a run that only checks the backup and the target.
	Apply bool
}

// VolumeRestoreFlags are the own flags of `peer backup restore-volume`.
type VolumeRestoreFlags struct {
	All   bool          `help:"Restore all volumes and images whose data the cluster lacks. Existing data is never replaced."`
	Node  string        `help:"Restore the volumes whose data was lost with this node." placeholder:"NAME"`
	To    string        `help:"Node for a local volume that has none. Default: its former node, else the peer that is asked." placeholder:"NODE"`
	Of    string        `help:"Use the backups of another claim (NAMESPACE/CLAIM) or volume." placeholder:"NAME"`
	At    string        `help:"Use the last backup at or before this time, such as 2h or 2026-12-24T18:00. Default: the newest." placeholder:"TIME"`
	Class string        `help:"Storage class of a claim that is created. Default: the one that was backed up." placeholder:"NAME"`
	Allow []string      `enum:"inconsistent" placeholder:"RISK" help:"inconsistent: use the newest copy of a volume, even if its pause or another volume of its pod has failed."`
	Wait  time.Duration `help:"With --all or --node: wait this long for all workloads to be ready." placeholder:"DURATION"`
}

// AllowsInconsistent reports whether --allow inconsistent is given.
func (f VolumeRestoreFlags) AllowsInconsistent() bool {
	return slices.Contains(f.Allow, "inconsistent")
}
