package runner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shoal/internal/stall"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/manifest"
	"shoal/peer/wire/backupplan"
)

// abandonedAfter is the age at which an unfinished file is removed: nobody writes to it any more.
const abandonedAfter = 24 * time.Hour

// prune applies the retention, and records why it could not. current stays in any case, and so do the files of local volumes from the time
// uploading, if that is not zero. The error is one of the cluster.
func (r *Runner) prune(ctx context.Context, settings backupplan.Settings, current backupplan.Made, uploading time.Time) error {
	var listed location
	if settings.Keep != "all" {
		var err error
		if listed, err = r.list(ctx, settings.To); err != nil {
			return nil // the next backup or check reports a location that fails
		}
	}
	return r.pruneListed(ctx, listed, settings, current, uploading)
}

func (r *Runner) pruneListed(ctx context.Context, l location, settings backupplan.Settings, current backupplan.Made, uploading time.Time) error {
	retention, err := r.retention(ctx, settings)
	if err != nil {
		return err
	}
	retention.InUse[current.Name] = true
	retention.Uploading = uploading
	untidy := ""
	if !retention.Keep.All {
		_, err := stall.Watch(ctx, func(ctx context.Context, progress func()) (any, error) {
			return nil, r.remove(ctx, l, retention, progress)
		})
		if err != nil {
			untidy = err.Error()
		}
	}
	if _, state, err := r.Book.Backups(ctx); err != nil || ctx.Err() != nil || state.Untidy == untidy {
		return errors.Join(err, ctx.Err())
	}
	if untidy != "" {
		r.Log.Warn("old backups could not be removed", "error", untidy)
	}
	return r.Book.NoteBackup(ctx, func(s *backupplan.State) { s.Untidy = untidy })
}

// retention collects what the cluster's records still need.
func (r *Runner) retention(ctx context.Context, settings backupplan.Settings) (catalog.Retention, error) {
	retention := catalog.Retention{Cluster: r.Cluster, Now: r.Now(), InUse: map[string]bool{}}
	if !r.Replicated.Known() { // every volume would seem deleted
		return retention, errors.New("the records of replicated volumes are not known yet")
	}
	keep, invalid := backupplan.ParseKeep(settings.WithDefaults().Keep)
	retention.Keep = keep
	if invalid != nil { // a newer version has set it
		retention.Keep.All = true
	}
	retention.LastBackup = func(volume string) (time.Time, bool) {
		record := r.Replicated.Get(volume)
		if record == nil || record.Deleted {
			return time.Time{}, false
		}
		return record.Backup.Time, true
	}
	_, state, noState := r.Book.Backups(ctx)
	volumes, noVolumes := r.Book.LocalVolumes(ctx)
	blobs, noBlobs := r.Book.Blobs(ctx)
	retention.InUse[state.Last.Name] = true
	for _, volume := range volumes {
		for i := 0; volume.Newest != nil && i < len(volume.Newest.Files); i++ {
			retention.InUse[volume.Newest.Files[i].Name] = true
		}
	}
	for name := range blobs {
		retention.InUse[name] = true
	}
	return retention, errors.Join(noState, noVolumes, noBlobs)
}

func (r *Runner) remove(ctx context.Context, l location, retention catalog.Retention, progress func()) error {
	c := l.Copy() // this work may be abandoned while the run uses the listing
	if err := (manifest.Loader{Place: l.place}).All(ctx, c, r.Cluster); err != nil {
		return err
	}
	for _, err := range c.Unreadable() {
		r.Log.Warn("a manifest is unreadable, so the retention keeps the files that it may name", "error", err)
	}
	for _, name := range c.Garbage(retention) {
		if err := ctx.Err(); err != nil { // a directory ignores ctx, and a later backup may need the file again
			return err
		}
		if err := l.place.Remove(ctx, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		progress()
	}
	return l.place.Tidy(ctx, r.Now().Add(-abandonedAfter))
}
