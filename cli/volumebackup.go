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
	"shoal/cli/client/backupview"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/bytesize"
	"shoal/internal/warning"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/recovery"
	"shoal/peer/backup/target"
	"shoal/peer/backup/volumefile"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

// openVolumeBackups returns the location with the backups of all volumes.
func openVolumeBackups(ctx context.Context, l client.BackupLocation) (*recovery.Location, []catalog.Version, error) {
	if l.KeyFile == "" {
		return nil, nil, errors.New("--key-file is missing: volume backups are encrypted for the key from `peer backup key`")
	}
	key, err := backupKey(l.KeyFile, client.PassphraseFlags{})
	if err != nil {
		return nil, nil, err
	}
	place, err := openLocation(l.Location)
	if err != nil {
		return nil, nil, err
	}
	location, err := recovery.Open(ctx, volumefile.Reader{Place: place, Key: key})
	if err != nil {
		return nil, nil, err
	}
	versions, err := location.Versions(ctx)
	return location, versions, err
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
	// Partial is set if the backup can be restored only with --allow inconsistent.
	Partial bool `json:"partial,omitempty"`
	// restored is the disk space that a restore needs, or 0 if no manifest has it. The table calls it SIZE, as `peer backup list` does, and
	// shows Size as STORED.
	restored int64
}

// listVersions converts versions to output rows. By default the JSON has only replicated volumes, as the manual states: scripts take
// every problem for a broken chain. Size counts only the files that a backup has added.
func listVersions(c client.VolumeListFlags, versions []catalog.Version) []listedVolumeBackup {
	kind := backupplan.Kind(c.Type)
	if kind == "" && c.Output == "json" {
		kind = backupplan.Replicated
	}
	listed := []listedVolumeBackup{}
	counted := map[string]bool{}
	for _, v := range versions {
		one := listedVolumeBackup{
			Claim: v.Name, Released: v.Released, Volume: v.Volume.Volume, Time: v.Time, File: v.Chain.Last(), Problem: v.Problem, Partial: v.Partial,
			restored: v.Chain.Bytes,
		}
		for _, file := range v.Chain.Files {
			if !counted[file.Name] {
				counted[file.Name] = true
				one.Size += file.Size
			}
		}
		file, _ := target.ParseVolumeFile(target.Entry{Name: one.File})
		one.Type = "incremental"
		if file.Full || len(v.Chain.Files) == v.Chain.Full && one.Size > 0 {
			one.Type = "full"
		}
		if v.Partial && v.Kind == backupplan.Local {
			one.Problem = cmp.Or(one.Problem, "backup file "+one.File+" may be inconsistent, and is restored only with --allow inconsistent")
		}
		if (kind == "" || kind == "all" || kind == v.Kind) && (c.Of == "" || c.Of == one.Claim || c.Of == one.Volume) {
			listed = append(listed, one)
		}
	}
	slices.SortStableFunc(listed, func(a, b listedVolumeBackup) int { return cmp.Compare(a.Claim, b.Claim) })
	return listed
}

// ListVolumeBackups implements client.BackupDecoder.
func (*grammar) ListVolumeBackups(ctx context.Context, c client.VolumeListing, std stdio.Streams) error {
	location, versions, err := openVolumeBackups(ctx, c.BackupLocation)
	if err != nil {
		return err
	}
	unreadable := location.Catalog.Unreadable()
	if len(unreadable) > 0 && c.Output != "json" && !slices.ContainsFunc(versions, func(v catalog.Version) bool { return v.Name != "" }) {
		return unreadable[len(unreadable)-1] // probably the key is wrong
	}
	for _, err := range unreadable {
		warning.Incomplete.Printf(std.Err, "%s", stdio.Plain(err.Error()))
	}
	listed := listVersions(c.VolumeListFlags, versions)
	switch {
	case c.Output == "json":
		return stdio.PrintJSON(std.Out, listed)
	case len(listed) == 0:
		_, err = fmt.Fprintln(std.Out, "No volume backups found.")
		return err
	}
	table := stdio.NewTable(std.Out, "CLAIM", "TIME", "TYPE", "SIZE", "STORED", "CHAIN", "VOLUME")
	var remarks []string
	for _, b := range listed {
		chain, remark := "complete", b.Problem
		switch {
		case b.Partial:
			chain = "partial"
			remark = cmp.Or(remark, "a partial backup lacks other volumes of its pod, and is restored only with --allow inconsistent")
		case b.Problem != "":
			chain = "broken"
		}
		if remark != "" && !slices.Contains(remarks, remark) {
			remarks = append(remarks, remark)
		}
		table.Row(client.ClaimCell(b.Claim, b.Released), backupplan.Stamp(b.Time), b.Type,
			backupview.Size(b.restored), bytesize.Format(b.Size), chain, b.Volume)
	}
	return client.PrintWithRemarks(std.Out, table, remarks)
}

// volumeRestore is one run of `peer backup restore-volume`.
type volumeRestore struct{ client.VolumeRestore }

// RestoreVolume implements client.BackupDecoder.
func (g *grammar) RestoreVolume(ctx context.Context, restore client.VolumeRestore, std stdio.Streams) error {
	c := &volumeRestore{restore}
	if c.All || c.Node != "" {
		return c.restoreMany(ctx, g, std)
	}
	return c.restoreOne(ctx, g, std)
}

// restoreOne decrypts the backup here, where the key is, and streams the data to the peer on this host.
func (c *volumeRestore) restoreOne(ctx context.Context, root *grammar, std stdio.Streams) error {
	if c.Wait != 0 {
		return errors.New("--wait needs --all or --node")
	}
	location, versions, err := openVolumeBackups(ctx, c.BackupLocation)
	if err != nil {
		return err
	}
	claim, err := c.findClaim(ctx, root.local(), versions)
	if err != nil {
		return err
	}
	version, notes, err := c.choose(location.Catalog, versions, claim)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	say := stdio.Lines(std.Out)
	at := backupplan.Stamp(version.Time)
	say(fmt.Sprintf("Backup of %s from %s (%s).", client.ClaimCell(version.Name, version.Released), at, version.Chain.Last()))
	if len(version.With) > 0 && !version.Partial {
		notes = append(notes, fmt.Sprintf("Taken together with %s: restore these too, with --at %s.", strings.Join(version.With, ", "), at))
	}
	for _, note := range notes {
		say(note)
	}
	if version.Kind == backupplan.Local {
		return c.restoreLocal(ctx, root.local(), location, claim, version, say)
	}
	return c.restoreReplicated(ctx, root.local().Volumes(), location.Reader, cmp.Or(claim.Volume, c.Claim), version, say)
}

// findClaim returns the claim to restore. It has no kind and no volume unless it is bound.
func (c *volumeRestore) findClaim(ctx context.Context, peer *adminapi.Client, backups []catalog.Version) (
	claim adminapi.ClaimData, err error) {
	data, err := peer.Restores().Claims(ctx)
	if err != nil {
		return claim, err
	}
	i := slices.IndexFunc(data.Claims, func(d adminapi.ClaimData) bool { return d.Name == c.Claim || d.Volume == c.Claim })
	if i >= 0 && data.Claims[i].Kind == backupplan.Local {
		return data.Claims[i], nil
	}
	claim.Name = c.Claim
	if i >= 0 {
		claim = data.Claims[i]
	}
	if i >= 0 || !strings.Contains(c.Claim, "/") {
		// The name is resolved once, so that the source and the target are the same volume.
		claim.Kind = backupplan.Replicated
		claim.Volume, err = peer.Volumes().Resolve(ctx, c.Claim)
	}
	if err != nil && i < 0 {
		err = cmp.Or(missingNamespace(c.Claim, data.Claims, backups), err)
	}
	return claim, err
}

// missingNamespace returns an error if name is a claim's name without its namespace. A deleted claim is known only from its backups.
func missingNamespace(name string, claims []adminapi.ClaimData, backups []catalog.Version) error {
	var matches []string
	for _, claim := range claims {
		matches = append(matches, claim.Name)
	}
	for _, v := range backups {
		matches = append(matches, v.Name)
	}
	matches = slices.DeleteFunc(matches, func(claim string) bool { return !strings.HasSuffix(claim, "/"+name) })
	if len(matches) == 0 {
		return nil
	}
	slices.Sort(matches)
	return fmt.Errorf("name the claim %s as NAMESPACE/CLAIM: %s", name, strings.Join(slices.Compact(matches), " or "))
}

func (c *volumeRestore) choose(listed *catalog.Catalog, all []catalog.Version, claim adminapi.ClaimData) (catalog.Version, []string, error) {
	at, err := parseAt(c.At)
	if err != nil {
		return catalog.Version{}, nil, err
	}
	query := catalog.Query{Of: c.Of, Into: restoreTarget(claim, c.Location), At: at, Inconsistent: c.AllowsInconsistent()}
	version, notes, err := listed.Find(all, query)
	if errors.Is(err, catalog.ErrNoBackup) {
		err = fmt.Errorf("%s: %w. `peer backup list-volumes` lists the backups, and --of NAMESPACE/CLAIM takes those of another volume or claim",
			c.Location, err)
	}
	return version, notes, err
}

func restoreTarget(claim adminapi.ClaimData, location string) catalog.Target {
	return catalog.Target{Item: claim.Item, MigratedFrom: claim.MigratedFrom, Location: connect.Quote(location)}
}

// restoreReplicated restores into a volume, or into a new volume for a claim.
func (c *volumeRestore) restoreReplicated(ctx context.Context, volumes adminapi.VolumeCalls, reader volumefile.Reader, into string,
	version catalog.Version, say func(string)) error {
	if c.To != "" {
		return errors.New("--to applies only to local volumes: a replicated volume is restored on this node")
	}
	to := adminapi.VolumeRestore{Volume: into, Create: strings.Contains(into, "/"), Class: c.Class, DryRun: true}
	if c.Class != "" && !to.Create {
		return fmt.Errorf("--class applies only to a claim that is created, and %s exists", c.Claim)
	}
	head, err := reader.Describe(ctx, version.Chain.Last())
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if !to.Create {
		say("It replaces all data in " + c.Claim + ".")
	}
	if c.Apply {
		to.DryRun = false
		return restoreReplicated(ctx, volumes, reader, head, to, say)
	}
	text, _ := json.Marshal(head) // head was decoded from JSON
	if err := volumes.Restore(ctx, to, bytes.NewReader(append(text, '\n')), say); err != nil {
		return err
	}
	if err := reader.Verify(ctx, head); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	say("The whole backup chain was read and is intact. Nothing was changed. Add --yes to restore.")
	return nil
}

func restoreReplicated(ctx context.Context, volumes adminapi.VolumeCalls, reader volumefile.Reader, head *volumefile.Head,
	to adminapi.VolumeRestore, say func(string)) error {
	return streamRestore(func(stream io.Writer) error { return reader.Merge(ctx, stream, head) },
		func(from io.Reader) error { return volumes.Restore(ctx, to, from, say) })
}

// streamRestore pipes a backup from merge to restore. If both fail it returns the error of merge, because the peer sees only a
// truncated stream.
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
