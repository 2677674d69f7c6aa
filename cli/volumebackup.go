package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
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

// Run lists the backups. It needs no cluster.
func (c *volumeBackupsCommand) Run(ctx context.Context, std stdio.Streams) error {
	reader, err := c.open()
	if err != nil {
		return err
	}
	all, err := reader.Catalog(ctx)
	if err != nil {
		return err
	}
	listed := []listedVolumeBackup{}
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
	slices.SortStableFunc(listed, func(a, b listedVolumeBackup) int { return cmp.Compare(a.Claim, b.Claim) })
	switch {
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
	volumeArgument
	volumeBackupLocation
	Of    string `help:"Use the backups of another claim (NAMESPACE/CLAIM) or volume." placeholder:"NAME"`
	At    string `help:"Use the last backup at or before this time, such as 2h or 2026-12-24T18:00. Default: the newest." placeholder:"TIME"`
	Class string `help:"Storage class of a claim that is created. Default: the one that was backed up." placeholder:"NAME"`
	Yes   bool   `help:"Restore. Without this flag the command reads the whole backup and checks the target, but changes nothing."`
}

// Run decrypts the backup here, where the key is, and streams the blocks to the peer on this host.
func (c *volumeRestoreCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	reader, err := c.open()
	if err != nil {
		return err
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
		return streamRestore(ctx, reader, head, func(from io.Reader) error { return volumes.Restore(ctx, to, from, say) })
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

func (c *volumeRestoreCommand) choose(ctx context.Context, reader volumefile.Reader, to adminapi.VolumeRestore) (_ *volumefile.Head, err error) {
	var at time.Time
	if c.At != "" {
		if at, err = moment.Parse(c.At, time.Now()); err != nil {
			return nil, fmt.Errorf("--at %w", err)
		}
	}
	file, err := reader.Find(ctx, cmp.Or(c.Of, to.Volume), at)
	if errors.Is(err, volumefile.ErrNoBackup) {
		err = fmt.Errorf("%s: %w. `peer volume backups` lists the backups, and --of NAMESPACE/CLAIM takes those of another volume or claim",
			c.Place, err)
	}
	if err != nil {
		return nil, err
	}
	return reader.Describe(ctx, file.Name)
}

func streamRestore(ctx context.Context, reader volumefile.Reader, head *volumefile.Head, restore func(io.Reader) error) error {
	from, to := io.Pipe()
	merged := make(chan error, 1)
	go func() {
		merged <- reader.Merge(ctx, to, head)
		_ = to.Close() // the peer refuses a stream without its end marker
	}()
	err := restore(from)
	_ = from.Close() // it cannot fail
	if failed := <-merged; failed != nil && !errors.Is(failed, io.ErrClosedPipe) {
		return fmt.Errorf("%w; nothing was changed", failed)
	}
	return err
}

// CheckVolumes reads the backup chains of the volumes that a cluster backup has records of, for --check. It fails if one cannot be restored.
func (r *Restore) CheckVolumes(ctx context.Context, volumes []*replvol.Record, out io.Writer) error {
	volumes = slices.DeleteFunc(slices.Clone(volumes), func(v *replvol.Record) bool {
		return v.Deleted || v.Snapshot || v.Backup.Off || v.Released && v.Backup.File == ""
	})
	if len(volumes) == 0 {
		return nil
	}
	taken, scheduled := target.TimeOf(filepath.Base(r.opened))
	if !scheduled {
		fmt.Fprintf(out, "\nThis file does not include the data of the %d replicated volumes. Only scheduled backups do.\n", len(volumes))
		return nil
	}
	location := r.File
	if info, err := os.Stat(location); err == nil && !info.IsDir() {
		location = filepath.Dir(location)
	}
	place, err := openLocation(location)
	if err != nil {
		return err
	}
	fmt.Fprintln(out)
	table := stdio.NewTable(out, "CLAIM", "VOLUME BACKUP", "RESULT", "VOLUME")
	var failed []string
	for _, v := range volumes {
		claim, result := client.ClaimCell(v.Claim, v.Released), "ok"
		at, err := verifyVolume(ctx, volumefile.Reader{Place: place, Key: r.Key}, v.Name, taken)
		when := "-"
		if !at.IsZero() {
			when = at.Format(time.RFC3339)
		}
		if err != nil {
			result, failed = "FAILED", append(failed, claim+": "+err.Error())
		} else if at.Before(taken) {
			result = "ok, but older than the cluster backup"
		}
		table.Row(claim, when, result, v.Name)
	}
	if err := table.Print(out); err != nil || len(failed) == 0 {
		return err
	}
	return fmt.Errorf("%d of %d volumes cannot be restored: %s", len(failed), len(volumes), strings.Join(failed, "; "))
}

// verifyVolume reads the backup of a volume that belongs to a cluster backup, and returns its time.
func verifyVolume(ctx context.Context, reader volumefile.Reader, volume string, clusterBackup time.Time) (time.Time, error) {
	files, err := volumefile.List(ctx, reader.Place, volume)
	if err != nil || len(files) == 0 {
		return time.Time{}, cmp.Or(err, volumefile.ErrNoBackup)
	}
	file := volumefile.For(files, clusterBackup)
	head, err := reader.Head(ctx, file.Name)
	if err == nil {
		err = reader.Verify(ctx, head)
	}
	return file.Time, err
}
