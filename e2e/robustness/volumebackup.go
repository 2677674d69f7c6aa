package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal/peer/wire/adminapi"
)

func (t *trial) backupDir() string { return filepath.Join(t.Dir, "backups") }
func (t *trial) backupKey() string { return filepath.Join(t.Dir, "backup-key") }

// startBackups takes the full backup. The one at the end is incremental, and spans all faults.
func (t *trial) startBackups(ctx context.Context) error {
	public, err := t.command(ctx, "backup", "key", t.backupKey())
	if err = errors.Join(err, os.Mkdir(t.backupDir(), 0o700)); err != nil {
		return err
	}
	for _, setting := range [][2]string{{"backup-key", strings.TrimSpace(public)}, {"backup-to", t.backupDir()}} {
		if _, err := t.command(ctx, "set", setting[0], setting[1]); err != nil {
			return err
		}
	}
	return t.backUp(ctx)
}

// backUp returns when every volume has a backup from after the call.
func (t *trial) backUp(ctx context.Context) error {
	since := time.Now()
	time.Sleep(time.Second) // backups are dated in seconds
	if _, err := t.command(ctx, "backup", "create"); err != nil {
		return err
	}
	return until(ctx, "the volumes are backed up", func() error {
		all, err := t.volumes(ctx)
		for _, v := range all {
			if !v.BackedUp.After(since) {
				return fmt.Errorf("%s: last at %s %s", v.Claim, v.BackedUp, v.BackupFailed)
			}
		}
		return err
	})
}

// restoreAndCompare restores the last backup of an unused volume, and compares all new replicas with the volume's content.
func (t *trial) restoreAndCompare(ctx context.Context, v adminapi.Volume) error {
	before, original := t.images(v)[0], filepath.Join(t.Dir, "original")
	defer os.Remove(original)
	if err := tool(ctx, "cp", "--sparse=always", before, original); err != nil {
		return err
	}
	if _, err := t.command(ctx, "backup", "restore-volume", v.Claim, t.backupDir(), "--key-file", t.backupKey(), "--yes"); err != nil {
		return err
	}
	err := until(ctx, "the old replicas are replaced", func() error {
		all, err := t.whole(ctx)
		for _, now := range all {
			if now.Name == v.Name {
				v = now
			}
		}
		if _, gone := os.Stat(before); err == nil && (gone == nil || len(t.images(v)) != v.Wanted) {
			err = fmt.Errorf("there are %v", t.images(v))
		}
		return err
	})
	for _, image := range t.images(v) {
		err = errors.Join(err, tool(ctx, "cmp", original, image))
	}
	return err
}
