package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/backupview"
	"shoal/cli/client/stdio"
	"shoal/internal/sleep"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

// noManifest is the state of a backup that was stored without a manifest, or that a later backup has overtaken.
const noManifest = "no manifest"

// stateOf says how far the volumes and images of a backup are.
func stateOf(file backupplan.File, s *adminapi.BackupStatus) string {
	switch runs := cmp.Or(s.Runs, &backupplan.Runs{}); {
	case file.Name == runs.Running.Name:
		return "running"
	case file.Name != runs.Last.Backup.Name:
		return cmp.Or(file.State, noManifest)
	case runs.Last.Complete():
		return backupplan.Complete
	}
	return backupplan.Incomplete
}

// printLastBackup accounts for every bound claim and image.
func printLastBackup(out io.Writer, s *adminapi.BackupStatus) error {
	last := s.Runs.Last
	if last.Failed != "" {
		fmt.Fprintf(out, "\nThe volumes and images of %s failed: %s\n", last.Backup.Name, stdio.Plain(last.Failed))
	}
	if last.Broken != "" {
		fmt.Fprintf(out, "\n%s cannot be restored: %s\n", last.Backup.Name, stdio.Plain(last.Broken))
	}
	if last.Unchecked != "" {
		fmt.Fprintf(out, "\nThe location cannot be checked: %s\n", stdio.Plain(last.Unchecked))
	}
	items := slices.Concat(s.Waiting, last.Items)
	if len(items) > 0 {
		fmt.Fprintln(out)
	}
	err := backupview.Print(out, items)
	if last.Omitted > 0 {
		fmt.Fprintf(out, "and %d more\n", last.Omitted)
	}
	return err
}

// makeBackup backs the cluster up to its backup location.
func makeBackup(ctx context.Context, peer *adminapi.Client, wait bool, out io.Writer) error {
	before := listBackups(ctx, peer)
	var name string
	err := peer.MakeBackup(ctx, func(line string) {
		name, _, _ = strings.Cut(line, ",")
		fmt.Fprintln(out, line)
	})
	if err != nil {
		return err
	}
	if !wait {
		printRetention(out, before, listBackups(ctx, peer), name)
		fmt.Fprintln(out, "The volumes and images follow in the background: see `peer backup list`, or use --wait.")
		return nil
	}
	status, err := awaitBackup(ctx, peer, name, out)
	if err == nil {
		printRetention(out, before, listBackups(ctx, peer), "")
		err = printLastBackup(out, status)
	}
	switch {
	case err != nil:
		return err
	case status.Runs.Last.Failed != "":
		return errors.New("the backup is incomplete: " + status.Runs.Last.Failed)
	case !status.Runs.Last.Complete():
		return errors.New("the backup is incomplete: it lacks " + cmp.Or(backupplan.Names(status.Runs.Last.With(backupplan.Failed)), "files"))
	}
	fmt.Fprintln(out, "\nThe backup is complete.")
	return nil
}

// listTimeout keeps a location that hangs from delaying the error of the backup itself.
const listTimeout = 20 * time.Second

// listBackups returns nil if the location cannot be listed. The retention then fails too, and `peer status` reports that.
func listBackups(ctx context.Context, peer *adminapi.Client) *adminapi.BackupStatus {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	status, err := peer.Backups(ctx)
	if err != nil {
		return nil
	}
	return status
}

// printRetention names the backups that are gone since an earlier listing. If the backup running has yet to store its volumes, it also names those
// that only stay until then.
func printRetention(out io.Writer, before, after *adminapi.BackupStatus, running string) {
	if before == nil || after == nil {
		return
	}
	list := func(what string, files []backupplan.File) {
		if len(files) > 0 {
			fmt.Fprintf(out, "backup-retention (%s) %s, and the volume data that no other backup needs:\n", stdio.Plain(after.Keep), what)
		}
		for _, file := range files {
			fmt.Fprintf(out, "  %s, from %s\n", file.Name, backupplan.Stamp(file.Time))
		}
	}
	list("has removed these backups", slices.DeleteFunc(slices.Clone(before.Files), func(old backupplan.File) bool {
		return slices.ContainsFunc(after.Files, func(kept backupplan.File) bool { return kept.Name == old.Name })
	}))
	keep, err := backupplan.ParseKeep(after.Keep)
	if i := slices.IndexFunc(after.Files, func(file backupplan.File) bool { return file.Name == running }); err == nil && i >= 0 {
		files := slices.Clone(after.Files)
		files[i].State = backupplan.Complete
		kept := keep.Kept(files, files[i].Time)
		expired := slices.DeleteFunc(files, func(file backupplan.File) bool { return slices.Contains(kept, file) })
		list("removes these backups once the new one is complete", expired)
	}
}

// idleLimit is how long the cluster may neither work on a backup nor respond. It covers an election, or the restart of a peer.
const idleLimit = 2 * time.Minute

// awaitBackup returns when the cluster has finished a backup, or a later one.
func awaitBackup(ctx context.Context, peer *adminapi.Client, name string, out io.Writer) (*adminapi.BackupStatus, error) {
	var made time.Time
	var progress string
	pause := sleep.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}
	for active := time.Now(); ; {
		status, err := peer.Status(ctx)
		switch {
		case err != nil:
		case status.Backups == nil:
			err = errors.New("backups were turned off, or the peer cannot read their state")
		default:
			runs := status.Backups.Runs
			if last := status.Backups.State.Last; made.IsZero() && last.Name >= name { // names sort by time
				made = last.Time
			}
			if !made.IsZero() && !runs.Last.Backup.Time.Before(made) {
				return status.Backups, nil
			}
			if runs.Running.Name != "" {
				active = time.Now()
			}
			if runs.Progress != progress && runs.Progress != "" {
				progress = runs.Progress
				fmt.Fprintln(out, "storing "+stdio.Plain(progress))
			}
			err = errors.New("no peer stores the volumes and images (see `peer status`)")
		}
		if time.Since(active) > idleLimit {
			return nil, err
		}
		if err := pause.Wait(ctx); err != nil {
			return nil, fmt.Errorf("the backup goes on in the background: %w", err)
		}
	}
}
