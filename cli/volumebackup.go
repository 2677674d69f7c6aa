package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/internal/moment"
	"shoal/peer/backup/target"
	"shoal/peer/backup/volumefile"
	"shoal/peer/ops/adminapi"
	"shoal/placement/replvol"
)

// volumeBackupLocation says where volume backups are, and how they are decrypted.
type volumeBackupLocation struct {
	Place   string `arg:"" name:"location" help:"The directory or bucket with the backups, as for peer restore."`
	KeyFile string `help:"File with the secret key from 'peer backup key'." placeholder:"FILE"`
}

func (l volumeBackupLocation) open() (r volumefile.Reader, err error) {
	if l.KeyFile == "" {
		return r, errors.New("--key-file is missing: volume backups are encrypted for the key from `peer backup key`")
	}
	if r.Key, err = (keyFlags{KeyFile: l.KeyFile}).key(); err != nil {
		return r, err
	}
	r.Place, err = openLocation(l.Place)
	return r, err
}

// openLocation opens a bucket, or a directory by a path that may be relative.
func openLocation(address string) (place target.Depot, err error) {
	if !target.IsBucket(address) {
		if address, err = filepath.Abs(address); err != nil {
			return nil, err
		}
	}
	place, _, err = client.OpenPlace(address)
	return place, err
}

type volumeBackupsCommand struct {
	volumeBackupLocation
	Of     string `help:"List only the backups of a claim (NAMESPACE/CLAIM) or of a volume." placeholder:"NAME"`
	Output string `short:"o" help:"Output format: text or json." enum:"text,json" default:"text"`
	Type   string `help:"local, replicated or all. Default: all, but replicated with -o json." enum:",local,replicated,all" default:""`
}

// listedVolumeBackup is an element of the JSON output.
type listedVolumeBackup struct {
	Claim    string    `json:"claim"`
	Released bool      `json:"released,omitempty"`
	Volume   string    `json:"volume"`
	Time     time.Time `json:"time"`
	Type     string    `json:"type"`
	Size     int64     `json:"size"`
	File     string    `json:"file"`
	Problem  string    `json:"problem,omitempty"`
}

// list keeps the JSON of version 0.3, whose scripts take every element for the backup of a replicated volume, and every problem for a broken chain.
func (c *volumeBackupsCommand) list(ctx context.Context) ([]listedVolumeBackup, error) {
	reader, err := c.open()
	if err != nil {
		return nil, err
	}
	listed := []listedVolumeBackup{}
	if c.Type != "replicated" && (c.Type != "" || c.Output != "json") {
		if listed, err = c.listLocal(ctx, reader); err != nil || c.Type == "local" {
			return listed, err
		}
	}
	all, err := reader.Catalog(ctx)
	for _, b := range all {
		one := listedVolumeBackup{Claim: b.Claim, Released: b.Released, Volume: b.Volume, Time: b.Time, Size: b.Size, File: b.Name}
		if one.Type = "incremental"; b.Full {
			one.Type = "full"
		}
		if b.Problem != nil {
			one.Problem = b.Problem.Error()
		}
		if c.Of == "" || c.Of == b.Claim || c.Of == b.Volume {
			listed = append(listed, one)
		}
	}
	return listed, err
}

// Run lists the backups. It needs no cluster.
func (c *volumeBackupsCommand) Run(ctx context.Context, std stdio.Streams) error {
	listed, err := c.list(ctx)
	slices.SortStableFunc(listed, func(a, b listedVolumeBackup) int { return cmp.Compare(a.Claim, b.Claim) })
	switch {
	case err != nil:
		return err
	case c.Output == "json":
		return stdio.PrintJSON(std.Out, listed)
	case len(listed) == 0:
		_, err = fmt.Fprintln(std.Out, "No volume backups found.")
		return err
	}
	table := stdio.NewTable(std.Out, "CLAIM", "TIME", "TYPE", "SIZE", "CHAIN", "VOLUME")
	var remarks []string
	for _, b := range listed {
		chain := "complete"
		if b.Problem != "" {
			if chain = "broken"; !slices.Contains(remarks, b.Problem) {
				remarks = append(remarks, b.Problem)
			}
		}
		table.Row(client.ClaimCell(b.Claim, b.Released), b.Time.Format(time.RFC3339), b.Type, replvol.Bytes(b.Size), chain, b.Volume)
	}
	return client.PrintWithRemarks(std.Out, table, remarks)
}

type volumeRestoreCommand struct {
	Volume  string `arg:"" help:"NAMESPACE/CLAIM, or the name of the volume. Left out with --all and --node."`
	Place   string `arg:"" optional:"" name:"location" help:"The directory or bucket with the backups, as for peer restore."`
	KeyFile string `help:"File with the secret key from 'peer backup key'." placeholder:"FILE"`
	All     bool   `help:"Restore all volumes and images whose data the cluster lacks. Existing data is never replaced."`
	Node    string `help:"Restore the volumes whose data was lost with this node." placeholder:"NAME"`
	To      string `help:"Node for a local volume that has none. Default: its former node, else this one; with --all, none." placeholder:"NODE"`
	Of      string `help:"Use the backups of another claim (NAMESPACE/CLAIM) or volume." placeholder:"NAME"`
	At      string `help:"Use the last backup at or before this time, such as 2h or 2026-12-24T18:00. Default: the newest." placeholder:"TIME"`
	Class   string `help:"Storage class of a claim that is created. Default: the one that was backed up." placeholder:"NAME"`

	AllowInconsistent bool          `help:"Use the newest backup of a local volume even if its pods could not be kept frozen."`
	Wait              time.Duration `help:"With --all or --node: wait this long for all workloads to be ready." placeholder:"DURATION"`
	Yes               bool          `help:"Restore. Without this flag the command checks the backup and the target, but changes nothing."`
}

// Run decrypts the backup here, where the key is, and streams the data to the peer on this host.
func (c *volumeRestoreCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	switch {
	case c.All || c.Node != "":
		return c.restoreMany(ctx, root.local(), std)
	case c.Place == "":
		return errors.New("the location of the backups is missing: peer volume restore NAMESPACE/CLAIM LOCATION")
	case c.Wait != 0:
		return errors.New("--wait needs --all or --node")
	}
	reader, err := volumeBackupLocation{c.Place, c.KeyFile}.open()
	if err != nil {
		return err
	}
	if isLocal, err := c.restoreLocal(ctx, root.local(), reader, std); isLocal || err != nil {
		return err
	}
	if c.To != "" {
		return errors.New("--to applies only to local volumes: a replicated volume is restored on this node")
	}
	// The name is resolved once, so that the source and the target are the same volume.
	volumes := root.local().Volumes()
	bound, err := volumes.Resolve(ctx, c.Volume)
	if err != nil {
		return err
	}
	to := adminapi.VolumeRestore{Volume: cmp.Or(bound, c.Volume), Create: bound == "", Class: c.Class, DryRun: true}
	if c.Class != "" && !to.Create {
		return fmt.Errorf("--class applies only to a claim that is created, and %s exists", c.Volume)
	}
	head, err := c.choose(ctx, reader, to)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	say := stdio.Lines(std.Out)
	say(fmt.Sprintf("Backup of %s from %s (%s).", client.ClaimCell(head.Claim, head.Released), head.Time.Format(time.RFC3339), head.Name()))
	if len(head.Group) > 0 {
		say(fmt.Sprintf("Taken together with %s: restore these too, with --at %s.", strings.Join(head.Group, ", "), head.Time.Format(time.RFC3339)))
	}
	if !to.Create {
		say("It replaces all data in " + c.Volume + ".")
	}
	if c.Yes {
		to.DryRun = false
		return restoreReplicated(ctx, volumes, reader, head, to, say)
	}
	text, _ := json.Marshal(head) // it was JSON
	if err := volumes.Restore(ctx, to, bytes.NewReader(append(text, '\n')), say); err != nil {
		return err
	}
	if err := reader.Verify(ctx, head); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	say("The whole backup chain was read and is intact. Nothing was changed. Add --yes to restore.")
	return nil
}

// time is zero without --at.
func (c *volumeRestoreCommand) time() (at time.Time, err error) {
	if c.At == "" {
		return at, nil
	}
	if at, err = moment.Parse(c.At, time.Now()); err != nil {
		return at, fmt.Errorf("--at %w", err)
	}
	return at, nil
}

func (c *volumeRestoreCommand) choose(ctx context.Context, reader volumefile.Reader, to adminapi.VolumeRestore) (*volumefile.Head, error) {
	at, err := c.time()
	if err != nil {
		return nil, err
	}
	file, err := reader.Find(ctx, cmp.Or(c.Of, to.Volume), at)
	if err != nil {
		return nil, c.explain(err)
	}
	return reader.Describe(ctx, file.Name)
}

// explain says what to do about a volume without a backup.
func (c *volumeRestoreCommand) explain(err error) error {
	if !errors.Is(err, volumefile.ErrNoBackup) {
		return err
	}
	return fmt.Errorf("%s: %w. `peer volume backups` lists the backups, and --of NAMESPACE/CLAIM takes those of another volume or claim",
		c.Place, err)
}

func restoreReplicated(ctx context.Context, volumes adminapi.VolumeCalls, reader volumefile.Reader, head *volumefile.Head,
	to adminapi.VolumeRestore, say func(string)) error {
	return streamRestore(func(stream io.Writer) error { return reader.Merge(ctx, stream, head) },
		func(from io.Reader) error { return volumes.Restore(ctx, to, from, say) })
}

// streamRestore connects the reader of a backup to the peer. The reader's error says more than the peer's about half a stream.
func streamRestore(merge func(io.Writer) error, restore func(io.Reader) error) error {
	from, to := io.Pipe()
	merged := make(chan error, 1)
	go func() {
		merged <- merge(to)
		_ = to.Close() // the peer refuses a stream without its end marker
	}()
	err := restore(from)
	_ = from.Close() // it cannot fail
	if failed := <-merged; failed != nil && !errors.Is(failed, io.ErrClosedPipe) {
		return fmt.Errorf("%w; nothing was changed", failed)
	}
	return err
}
