package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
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
	Name  string `help:"Name of this node, unique in the cluster. Default: the host's name."`
	Check bool   `help:"Only rehearse: restore into a temporary directory, say what the backup holds, and remove the directory."`

	// DataDir, Key and Progress come from outside this command.
	DataDir  string         `kong:"-"`
	Key      backupfile.Key `kong:"-"`
	Progress func(string)   `kong:"-"`
	opened   string         // the name of the backup that File stands for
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
	file, name, err := openBackup(ctx, r.File)
	if err != nil {
		return err
	}
	defer file.Close()
	if name != r.File {
		fmt.Fprintln(std.Out, name)
	}
	begun := time.Now()
	flags.opened = name
	flags.DataDir, flags.Progress = root.DataDir, func(line string) { fmt.Fprintln(std.Out, line) }
	if r.Check {
		return parts.Rehearse(ctx, flags, file, std.Out)
	}
	if err := parts.Restore(ctx, flags, file); err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Done in %s. Start the first peer with `peer join` here, then make a token for the next with `peer token create`.\n",
		time.Since(begun).Round(time.Millisecond))
	return nil
}

// openBackup opens a file, an object in a bucket, or the newest backup of a directory or bucket, and says which.
func openBackup(ctx context.Context, address string) (file io.ReadSeekCloser, name string, err error) {
	var place target.Depot
	if target.IsBucket(address) {
		place, name, err = client.OpenPlace(address)
	} else {
		info, statErr := os.Stat(address)
		if statErr != nil {
			return nil, "", fmt.Errorf("backup: %w", statErr)
		}
		if !info.IsDir() {
			file, err = os.Open(address)
			return file, address, err
		}
		if address, err = filepath.Abs(address); err == nil {
			place, _, err = client.OpenPlace(address)
		}
	}
	if err != nil {
		return nil, "", err
	}
	if name == "" {
		files, err := place.List(ctx)
		if err != nil {
			return nil, "", err
		}
		newest, err := target.Newest(files)
		if err != nil {
			return nil, "", fmt.Errorf("%s: %w", address, err)
		}
		name = newest.Name
	}
	file, err = place.Open(ctx, name)
	return file, name, err
}
