package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/internal/moment"
	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/target"
	"shoal/peer/state/backupfile"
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

// Restore is `peer restore`: what a cluster is begun anew from.
type Restore struct {
	keyFlags
	File  string `arg:"" help:"The backup: a file, or s3://BUCKET/FOLDER/FILE?endpoint=https://HOST:PORT with the keys of the bucket in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY. A directory stands for its newest backup."`
	At    string `help:"Use the last backup at or before this time, such as 2d or 2026-12-24T18:00. Default: the newest." placeholder:"TIME"`
	Name  string `help:"Name of this node, unique in the cluster. Default: the host's name."`
	Check bool   `help:"Only rehearse: restore into a temporary directory, read all volumes and images, and say what the backup has and lacks."`
	Plan  bool   `help:"Print what peer setup needs to know about the backup, as JSON." hidden:""`

	// DataDir, Key, Backup and Progress come from outside this command. Backup is the name of the file that File stands for.
	DataDir  string         `kong:"-"`
	Key      backupfile.Key `kong:"-"`
	Backup   string         `kong:"-"`
	Progress func(string)   `kong:"-"`
}

// Run begins a cluster anew in this host's empty data directory.
func (r *Restore) Run(ctx context.Context, root *grammar, parts Parts, std stdio.Streams) error {
	if parts.Restore == nil || parts.Rehearse == nil {
		return errors.New("this binary was built without the peer daemon")
	}
	flags := *r
	var err error
	if flags.Key, err = r.key(); err != nil {
		return err
	}
	backup, err := openBackup(ctx, r.File, r.At)
	if err != nil {
		return err
	}
	defer backup.Close()
	if r.Plan {
		return backup.printPlan(ctx, flags.Key, std.Out)
	}
	if backup.name != r.File {
		fmt.Fprintln(std.Out, backup.name)
	}
	begun := time.Now()
	flags.Backup = filepath.Base(backup.name)
	flags.DataDir = root.DataDir
	flags.Progress = stdio.Lines(std.Out)
	if r.Check {
		if err := parts.Rehearse(ctx, flags, backup, std.Out); err != nil {
			return err
		}
		return backup.check(ctx, flags.Key, std.Out)
	}
	if err := parts.Restore(ctx, flags, backup); err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Restored the cluster's objects in %s.\n", time.Since(begun).Round(time.Millisecond))
	return backup.printNextSteps(ctx, r, flags.Key, std.Out)
}

// openedBackup is a cluster backup.
type openedBackup struct {
	io.ReadSeekCloser
	name string
	// place has the volumes and images, if the file is a scheduled backup.
	place target.Depot
}

// openBackup opens a file, an object in a bucket, or a backup of a directory or bucket.
func openBackup(ctx context.Context, address, at string) (b *openedBackup, err error) {
	b = &openedBackup{}
	if b.place, b.name, err = locate(address); err != nil {
		return nil, err
	}
	switch {
	case b.name == "":
		file, err := chooseBackup(ctx, b.place, "", at)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", address, err)
		}
		b.name = file.Name
	case at != "":
		return nil, errors.New("--at chooses among the backups of a directory or bucket, and a file is given")
	}
	if b.ReadSeekCloser, err = b.place.Open(ctx, filepath.Base(b.name)); err != nil {
		return nil, err
	}
	return b, nil
}

// locate returns the location of an address, and the name of the file if it is that of one.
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

// chooseBackup returns the last backup at or before a time, or the newest. Without a cluster's ID, the location must have the backups of only one.
func chooseBackup(ctx context.Context, place target.Depot, cluster, at string) (backupplan.File, error) {
	files, err := place.List(ctx)
	if err != nil {
		return backupplan.File{}, err
	}
	files = slices.DeleteFunc(files, func(f backupplan.File) bool { return cluster != "" && f.Cluster != cluster })
	newest, err := target.Newest(files)
	if err != nil || at == "" {
		return newest, err
	}
	limit, err := moment.Parse(at, time.Now())
	if err != nil {
		return newest, fmt.Errorf("--at %w", err)
	}
	for _, file := range slices.Backward(files) {
		if !file.Time.After(limit) {
			return file, nil
		}
	}
	return newest, fmt.Errorf("the oldest backup is from %s, which is after --at", files[0].Time.Format(time.RFC3339))
}
