package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal/cli/client"
	"shoal/cli/client/backupview"
	"shoal/cli/client/stdio"
	"shoal/internal/moment"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/recovery"
	"shoal/peer/backup/target"
	"shoal/peer/backup/volumefile"
	"shoal/peer/state/backupfile"
	"shoal/peer/wire/backupplan"
)

// verifyBackup is the client.BackupReader of a node's binary.
func verifyBackup(stream io.Reader, passphrase string) (summary string, err error) {
	key, err := backupfile.PassphraseKey(passphrase)
	if err != nil {
		return "", err
	}
	head, totals, err := backupfile.Verify(stream, key)
	return fmt.Sprintf("cluster %s, saved at %s with its last change from %s, %d keys in %d shards",
		head.Cluster, time.Now().UTC().Format(time.DateTime+" UTC"), head.Time.UTC().Format(time.DateTime+" UTC"), totals.Keys, totals.Shards), err
}

// Restore has the options of a restore of the cluster's objects.
type Restore struct {
	DataDir string
	// Name is that of the node, or empty for the hostname.
	Name string
	Key  backupfile.Key
	// Backup is the name of the backup's file.
	Backup   string
	Progress func(string)
}

var _ client.BackupDecoder = (*grammar)(nil)

// CheckBackup implements client.BackupDecoder.
func (g *grammar) CheckBackup(ctx context.Context, from client.ClusterBackup, std stdio.Streams) error {
	backup, options, err := g.beginRestore(ctx, from, std.Out)
	if err != nil {
		return err
	}
	defer backup.Close()
	if err := g.parts.Rehearse(ctx, options, backup, std.Out); err != nil {
		return backup.Explain(err)
	}
	return backup.check(ctx, std.Out)
}

// PrintRestorePlan implements client.BackupDecoder.
func (g *grammar) PrintRestorePlan(ctx context.Context, from client.ClusterBackup, std stdio.Streams) error {
	backup, err := openBackup(ctx, from)
	if err != nil {
		return err
	}
	defer backup.Close()
	return backup.printPlan(ctx, g.local(), std.Out)
}

// RestoreObjects implements client.BackupDecoder.
func (g *grammar) RestoreObjects(ctx context.Context, from client.ClusterBackup, nodeName string, std stdio.Streams) error {
	backup, options, err := g.beginRestore(ctx, from, std.Out)
	if err != nil {
		return err
	}
	defer backup.Close()
	options.Name = nodeName
	begun := time.Now()
	if err := g.parts.Restore(ctx, options, backup); err != nil {
		return backup.Explain(err)
	}
	fmt.Fprintf(std.Out, "Restored the cluster's objects in %s.\n", time.Since(begun).Round(time.Millisecond))
	return backup.printNextSteps(ctx, from.BackupLocation, std.Out)
}

// beginRestore opens a backup for a restore or a check, and says which backup it has chosen.
func (g *grammar) beginRestore(ctx context.Context, from client.ClusterBackup, out io.Writer) (*openedBackup, Restore, error) {
	if g.parts.Restore == nil || g.parts.Rehearse == nil {
		return nil, Restore{}, errors.New("this binary was built without the peer daemon")
	}
	backup, err := openBackup(ctx, from)
	if err != nil {
		return nil, Restore{}, err
	}
	if backup.name != from.Location {
		fmt.Fprintln(out, backup.name)
	}
	if note := laterDataWarning(backup.scheduled, from.At); note != "" {
		fmt.Fprintln(out, note)
	}
	return backup, Restore{DataDir: g.DataDir, Key: backup.key, Backup: filepath.Base(backup.name), Progress: stdio.Lines(out)}, nil
}

// openedBackup is an open cluster backup.
type openedBackup struct {
	*target.File
	name string
	key  backupfile.Key
	// scheduled has the volumes and images. It is nil if the file is not a scheduled backup.
	scheduled *recovery.Backup
}

// openBackup opens a file, an object in a bucket, or the backup that --at selects from a directory or bucket.
func openBackup(ctx context.Context, from client.ClusterBackup) (*openedBackup, error) {
	key, err := backupKey(from.KeyFile, from.PassphraseFlags)
	if err != nil {
		return nil, err
	}
	place, name, err := locate(from.Location)
	if err != nil {
		return nil, err
	}
	if name != "" && from.At != "" {
		return nil, errors.New("--at chooses among the backups of a directory or bucket, and a file is given")
	}
	b := &openedBackup{name: name, key: key}
	if b.scheduled, err = chooseBackup(ctx, volumefile.Reader{Place: place, Key: key}, "", name, from.At); err != nil {
		return nil, fmt.Errorf("%s: %w", from.Location, err)
	}
	if name == "" {
		b.name = b.scheduled.Name
	}
	b.File, err = target.OpenFile(ctx, place, filepath.Base(b.name))
	return b, err
}

// locate returns the backup location of an address, and the file name if the address names a file.
func locate(address string) (place target.Depot, file string, err error) {
	if target.IsBucket(address) {
		return client.OpenPlace(address)
	}
	info, err := os.Stat(address)
	if err != nil {
		return nil, "", fmt.Errorf("backup: %w", err)
	}
	if !info.IsDir() {
		file = address
		address = filepath.Dir(address)
	}
	place, err = openLocation(address)
	return place, file, err
}

// chooseBackup returns the scheduled backup at path, or nil if that file is not a scheduled backup. Without a path it returns the
// backup that --at selects, for the given cluster or else the location's only cluster.
func chooseBackup(ctx context.Context, reader volumefile.Reader, cluster, path, at string) (*recovery.Backup, error) {
	file, scheduled := target.ParseName(filepath.Base(path))
	if path != "" && !scheduled {
		return nil, nil
	}
	limit, err := parseAt(at)
	if err != nil {
		return nil, err
	}
	location, err := recovery.Open(ctx, reader)
	switch {
	case err != nil:
		return nil, err
	case scheduled:
		return location.Named(ctx, file)
	}
	return location.Choose(ctx, cluster, limit)
}

// parseAt parses --at. It returns the zero time for an empty flag.
func parseAt(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if inUTC, found := strings.CutSuffix(strings.TrimSpace(text), " UTC"); found { // as other commands print times
		text = inUTC + "Z"
	}
	at, err := moment.Parse(text, time.Now())
	if err != nil {
		return at, fmt.Errorf("--at %w", err)
	}
	return at, nil
}

// laterDataWarning returns a warning if --at selected a backup whose volumes were captured after that time, and otherwise "". b may be nil.
func laterDataWarning(b *recovery.Backup, text string) string {
	at, _ := parseAt(text) // chooseBackup has validated it
	if b == nil || at.IsZero() || !catalog.IsAfter(b.Catalog.End(b.Backup), at) {
		return ""
	}
	return backupview.LaterData + backupplan.Stamp(b.Catalog.End(b.Backup)) + "."
}
