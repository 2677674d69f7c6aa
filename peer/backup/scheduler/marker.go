package scheduler

import (
	"context"
	"slices"

	"shoal/internal/warning"
	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// Mark writes the cluster's marker into a location that a user has chosen. From then on, Open refuses the location without its marker.
func (k *Scheduler) Mark(ctx context.Context, to string) error {
	place, err := k.openUnverified(ctx, to)
	if err != nil {
		return err
	}
	if err := target.Mark(ctx, place, k.Cluster); err != nil {
		return err
	}
	return k.Source.NoteBackup(ctx, func(s *backupplan.State) { s.Marked = to })
}

// Inspect returns warnings about a location that a user has chosen, and an error if the location would damage backups.
// It leaves the other errors, and the test write to a new location, to Mark.
// A marked location that accepts no write gets only a warning: a full one must be set, so that the retention can free space.
func (k *Scheduler) Inspect(ctx context.Context, to string) (warnings []string, err error) {
	place, _, err := k.openDepot(ctx, to)
	if err != nil {
		return nil, nil
	}
	marked, err := target.IsMarked(ctx, place, k.Cluster)
	if err != nil {
		return nil, nil
	}
	if marked {
		if err := target.WriteMarker(ctx, place, k.Cluster); err != nil {
			warnings = append(warnings, warning.Failed.Textf("a test write failed, so backups will probably fail too: %v", err))
		}
	}
	bucketWarnings, err := target.CheckVersioning(ctx, place)
	return append(warnings, bucketWarnings...), err
}

// Open opens the cluster's location. Errors: target.ErrReplaced for a share that is not mounted, and others.
func (k *Scheduler) Open(ctx context.Context, to string) (target.Depot, error) {
	place, err := k.openUnverified(ctx, to)
	if err != nil {
		return nil, err
	}
	if settings, _, err := k.Source.Backups(ctx); err == nil && settings.NoMarker { // a marked location needs no readable settings
		return place, nil
	}
	marked, err := target.IsMarked(ctx, place, k.Cluster)
	if err == nil && !marked {
		marked, err = k.adopt(ctx, place, to)
	}
	switch {
	case err != nil:
		return nil, err
	case marked && !target.IsBucket(to):
		return target.RequireMarker(place, to, k.Cluster), nil
	}
	return place, nil
}

// adopt marks a location that is the cluster's although it has no marker, and refuses any other.
func (k *Scheduler) adopt(ctx context.Context, place target.Depot, to string) (marked bool, err error) {
	settings, state, err := k.Source.Backups(ctx)
	if err != nil {
		return false, err
	}
	files, err := place.List(ctx)
	if err != nil {
		return false, err
	}
	files = slices.DeleteFunc(files, func(file backupplan.File) bool { return file.Cluster != k.Cluster })
	if to != settings.To || !isAdoptable(to, state, files) {
		return false, target.Replaced(to, k.Cluster)
	}
	if err := k.Mark(ctx, to); err != nil { // a location that is full must still be listed and pruned
		k.Log.Warn("cannot mark the backup location", "error", err)
		return false, nil
	}
	return true, nil
}

// isAdoptable decides about the configured location when its marker is missing. own are the cluster's backups in it.
func isAdoptable(to string, state backupplan.State, own []backupplan.File) bool {
	if state.Marked != to {
		return isAdoptableUnmarked(to, state, own)
	}
	// A lifecycle rule may have expired the marker. Older backups prove nothing: they may have been written below the mount point.
	return slices.ContainsFunc(own, func(file backupplan.File) bool { return file.Name == state.Last.Name })
}
