package runner

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"shoal/internal/stall"
	"shoal/peer/backup/integrity"
	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

const (
	// bucketInterval is how often the files of the last backup are checked in a bucket, whose requests cost money.
	bucketInterval = 10 * time.Minute
	// rereadInterval is how often the files in a directory are read completely, to find silent damage. Object storage has checksums of its own.
	rereadInterval = 24 * time.Hour
	// uncheckedAfter is how long the checks may fail before that is a problem.
	uncheckedAfter = 5 * time.Minute
)

// monitor is the state of the periodic check.
type monitor struct {
	checked, reread time.Time
	// failing is when the first of the latest checks failed. It is zero after a check that has not.
	failing time.Time
}

// checkIfDue notes whether the location still has the last backup. The nodes of replicated volumes check those.
func (l *loop) checkIfDue(ctx context.Context, last backupplan.Report) error {
	isBucket := target.IsBucket(last.Backup.To)
	if since := time.Since(l.checked); last.Backup.Name == "" || last.Failed != "" || since < interval || isBucket && since < bucketInterval {
		return nil
	}
	l.checked = time.Now()
	readAll := !isBucket && time.Since(l.reread) >= rereadInterval
	if readAll {
		l.reread = time.Now()
	}
	files, err := l.recordedFiles(ctx, last)
	if err != nil {
		return err
	}
	found, err := l.checkUntilChanged(ctx, last, files, readAll)
	unchecked := ""
	switch {
	case errors.Is(err, context.Canceled):
		return nil
	case err == nil:
		l.failing = time.Time{}
		if err := l.recordVersions(ctx, files, found.files); err != nil {
			return err
		}
	default:
		if l.failing.IsZero() {
			l.failing = l.checked
			l.Log.Warn("cannot check the backup location", "error", err)
		}
		if time.Since(l.failing) < uncheckedAfter && !errors.Is(err, target.ErrReplaced) {
			return nil
		}
		found = findings{damage: last.Broken}
		unchecked = cmp.Or(last.Unchecked, err.Error())
	}
	manifest := cmp.Or(found.files[last.Manifest.Name], last.Manifest)
	if found.damage == last.Broken && unchecked == last.Unchecked && manifest == last.Manifest {
		return nil
	}
	return l.Book.NoteRuns(ctx, func(runs *backupplan.Runs) {
		if runs.Last.Backup.Time.Equal(last.Backup.Time) {
			runs.Last.Broken = found.damage
			runs.Last.Unchecked = unchecked
			runs.Last.Manifest = manifest
		}
	})
}

// recorded is what the records say about the files of the last backup.
type recorded struct {
	volumes map[string]backupplan.LocalVolume
	blobs   map[string]backupplan.Stored
	all     []backupplan.Stored
}

func (r *Runner) recordedFiles(ctx context.Context, last backupplan.Report) (recorded, error) {
	volumes, noVolumes := r.Book.LocalVolumes(ctx)
	blobs, noBlobs := r.Book.Blobs(ctx)
	files := recorded{volumes: volumes, all: []backupplan.Stored{{Name: last.Backup.Name, Size: last.Backup.Size}}}
	for _, item := range last.With(backupplan.Failed) {
		delete(volumes, item.Volume)
	}
	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		if state := volumes[name]; state.Newest == nil || !state.Run.Equal(last.Backup.Time) {
			delete(volumes, name)
		} else {
			files.all = append(files.all, state.Newest.Files...)
		}
	}
	if recordsAllFiles(last) {
		files.blobs = blobs
		files.all = append(files.all, last.Manifest)
	}
	for _, name := range slices.Sorted(maps.Keys(files.blobs)) {
		files.all = append(files.all, blobs[name])
	}
	return files, errors.Join(noVolumes, noBlobs)
}

// findings are the results of a check: the files with their current versions, and what is wrong with the first bad one.
type findings struct {
	files  map[string]backupplan.Stored
	damage string
}

// checkUntilChanged returns context.Canceled if a backup may have become due: reading all files can take hours.
func (l *loop) checkUntilChanged(ctx context.Context, last backupplan.Report, files recorded, readAll bool) (findings, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-l.changed:
			cancel()
			l.wake()
		case <-ctx.Done():
		}
	}()
	listed, err := l.list(ctx, last.Backup.To)
	if err != nil {
		return findings{}, err
	}
	return stall.Watch(ctx, func(ctx context.Context, progress func()) (findings, error) {
		checked, damage, err := integrity.Check{Place: listed.place, Listed: listed.Files, ReadAll: readAll, Progress: progress}.Run(ctx, files.all)
		found := findings{files: map[string]backupplan.Stored{}, damage: damage}
		for _, file := range checked {
			found.files[file.Name] = file
		}
		if file, _ := target.ParseName(last.Backup.Name); listed.Backup(file).State == "" {
			found.damage = cmp.Or(damage, "the manifest of "+file.Name+" is missing")
		}
		return found, err
	})
}

// recordVersions saves what a check has learned. No later backup depends on a file that is marked as damaged.
func (r *Runner) recordVersions(ctx context.Context, before recorded, checked map[string]backupplan.Stored) error {
	for name, state := range before.volumes {
		chain := *state.Newest
		chain.Files = nil
		for _, file := range state.Newest.Files {
			chain.Files = append(chain.Files, checked[file.Name])
		}
		if slices.Equal(chain.Files, state.Newest.Files) {
			continue
		}
		state.Newest = &chain
		if err := r.Book.SetLocalVolume(ctx, name, &state); err != nil {
			return err
		}
	}
	blobs := map[string]backupplan.Stored{}
	for name := range before.blobs {
		blobs[name] = checked[name]
	}
	if maps.Equal(blobs, before.blobs) {
		return nil
	}
	return r.Book.SetBlobs(ctx, blobs)
}
