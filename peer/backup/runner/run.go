package runner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/sleep"
	"shoal/internal/stall"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/manifest"
	"shoal/peer/wire/backupplan"
)

// run is the second part of one backup.
type run struct {
	*Runner
	location
	settings backupplan.Settings
	made     backupplan.Made
	// previous is the report of the last attempt, at this backup or at an earlier one.
	previous backupplan.Report
	nodes    map[string]*corev1.Node

	mu      sync.Mutex
	states  map[string]backupplan.LocalVolume
	pending map[string]string // what is being stored, by a key of its own
}

// complete stores the volumes and images of a cluster backup. Its error means that the cluster could not be read or written, and the run is not over.
func (r *Runner) complete(ctx context.Context, settings backupplan.Settings, made backupplan.Made, previous backupplan.Report) error {
	err := r.Book.NoteRuns(ctx, func(runs *backupplan.Runs) {
		if !runs.Running.Time.Equal(made.Time) {
			*runs = backupplan.Runs{Running: made, Since: r.Now(), Last: runs.Last}
		}
	})
	if err != nil {
		return err
	}
	current := &run{Runner: r, settings: settings, made: made, previous: previous, pending: map[string]string{}}
	ctx, cancel := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	defer reporting.Wait()
	defer cancel()
	reporting.Go(func() { current.report(ctx, cancel) })
	report, err := current.store(ctx)
	if err = errors.Join(err, ctx.Err()); err != nil {
		current.showProgress(ctx, fmt.Sprintf("the cluster (%.300v)", err))
		return err
	}
	if report.Complete() {
		r.Log.Info("completed a backup with its volumes and images", "name", made.Name)
	} else {
		r.Log.Error("a backup is incomplete", "name", made.Name, "lacks", backupplan.Names(report.With(backupplan.Failed)), "error", report.Failed)
	}
	report.Finished = r.Now()
	if current.isRetry() {
		report.Retries = previous.Retries + 1
	}
	return r.Book.NoteRuns(ctx, func(runs *backupplan.Runs) { *runs = backupplan.Runs{Last: report} })
}

func (r *run) isRetry() bool { return r.previous.Backup.Time.Equal(r.made.Time) }

func (r *run) store(ctx context.Context) (backupplan.Report, error) {
	report := backupplan.Report{Backup: r.made}
	bound, err := r.inventory(ctx)
	if err != nil {
		return report, err
	}
	images, err := r.Registry.Contents(ctx)
	if err != nil {
		return report, err
	}
	m := &catalog.Manifest{Backup: r.made.Name, Sets: true}
	// The retention comes first too, or a full location would stay full.
	if r.location, err = r.list(ctx, r.settings.To); err == nil {
		if err := r.pruneListed(ctx, r.location, r.settings, r.made, r.made.Time); err != nil {
			return report, err
		}
		var failures map[string]string
		var unrecorded error
		var parts sync.WaitGroup
		parts.Go(func() { failures = r.storeLocal(ctx, bound) })
		parts.Go(func() { m.Images, m.Files, unrecorded = r.storeImages(ctx, images) })
		parts.Wait()
		if unrecorded != nil {
			return report, unrecorded
		}
		report.Manifest, err = r.finish(ctx, m, bound, failures)
	}
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	if err != nil {
		report.Failed = err.Error()
		m = unsaved(bound)
	}
	report.SetItems(r.dated(ctx, m.Items()))
	if report.Failed != "" {
		return report, nil
	}
	return report, r.prune(ctx, r.settings, r.made, time.Time{})
}

// finish accounts for the volumes, and writes the manifest. Its error is one of the location.
func (r *run) finish(ctx context.Context, m *catalog.Manifest, bound []manifest.Bound, failures map[string]string) (backupplan.Stored, error) {
	records := r.awaitReplicated(ctx, bound, failures)
	listed, err := r.list(ctx, r.settings.To)
	if err != nil {
		return backupplan.Stored{}, err
	}
	r.location = listed
	m.Volumes = r.account(bound, records, failures)
	return stall.Watch(ctx, func(ctx context.Context, _ func()) (backupplan.Stored, error) {
		if err := ctx.Err(); err != nil { // a directory ignores ctx, and the accounts of an interrupted run are wrong
			return backupplan.Stored{}, err
		}
		return manifest.Put(ctx, listed.place, m, r.settings.For)
	})
}

// unsaved accounts for a backup that has got no manifest.
func unsaved(bound []manifest.Bound) *catalog.Manifest {
	m := &catalog.Manifest{}
	for _, b := range bound {
		if b.Outcome == "" {
			b.Outcome = backupplan.Failed
			b.Reason = "the backup has no manifest"
		}
		m.Volumes = append(m.Volumes, catalog.Volume{Item: b.Item})
	}
	return m
}

// dated gives each failed volume the time of the data that a restore gets instead. The previous report knows it, unless the cluster was restored.
func (r *run) dated(ctx context.Context, items []backupplan.Item) []backupplan.Item {
	indexes := sync.OnceValue(func() *catalog.Catalog {
		if r.Catalog == nil {
			return nil
		}
		c, _ := stall.Watch(ctx, func(ctx context.Context, _ func()) (*catalog.Catalog, error) {
			c := r.Copy()
			return c, manifest.Loader{Place: r.place}.Until(ctx, c, r.Cluster, r.made.Time)
		})
		return c // keys that only list and write read no index
	})
	for i, item := range items {
		if item.Outcome != backupplan.Failed || item.Kind == backupplan.Image {
			continue
		}
		if before := r.previousItem(item.Volume); before.Volume != "" {
			items[i].Time = before.Time
		} else if c := indexes(); c != nil {
			items[i].Time = c.Source(c.Backup(backupplan.File{Name: r.made.Name, Cluster: r.Cluster, Time: r.made.Time}), item, items, false).Time
		}
	}
	return items
}

func (r *run) previousItem(volume string) backupplan.Item {
	if i := slices.IndexFunc(r.previous.Items, func(item backupplan.Item) bool { return item.Volume == volume }); i >= 0 {
		return r.previous.Items[i]
	}
	return backupplan.Item{}
}

// inventory reads the volumes that the cluster backup has. It forgets the local volumes that are gone.
func (r *run) inventory(ctx context.Context) ([]manifest.Bound, error) {
	if !r.Replicated.Known() {
		return nil, errors.New("the records of replicated volumes are not known yet")
	}
	objects, err := r.Objects(ctx)
	if err != nil {
		return nil, err
	}
	if r.states, err = r.Book.LocalVolumes(ctx); err != nil {
		return nil, err
	}
	r.nodes = map[string]*corev1.Node{}
	for i, node := range objects.Nodes {
		r.nodes[node.Name] = &objects.Nodes[i]
	}
	objects.Volumes = slices.DeleteFunc(objects.Volumes, func(pv corev1.PersistentVolume) bool { return pv.CreationTimestamp.After(r.made.Time) })
	bound := slices.Concat(objects.Inventory(r.Replicated.Get, r.previous.Items), objects.Retained(), objects.Mounts())
	gone := maps.Clone(r.states)
	for _, b := range bound {
		if b.Outcome == "" {
			delete(gone, b.Volume)
		}
	}
	for name := range gone {
		delete(r.states, name)
		if err := r.Book.SetLocalVolume(ctx, name, nil); err != nil {
			return nil, err
		}
	}
	return bound, nil
}

// note says what is being stored. An empty text ends that.
func (r *run) note(key, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending[key] = text
	if text == "" {
		delete(r.pending, key)
	}
}

// reportEvery bounds the writes of a run's progress.
const reportEvery = 5 * time.Second

// report records the progress, and cancels the run when the backups go elsewhere.
func (r *run) report(ctx context.Context, cancel func()) {
	for last := ""; sleep.For(ctx, reportEvery) == nil; {
		if settings, _, err := r.Book.Backups(ctx); err == nil && settings.To != r.settings.To {
			cancel()
		}
		var items []backupplan.Item
		r.mu.Lock()
		for _, text := range slices.Sorted(maps.Values(r.pending)) {
			items = append(items, backupplan.Item{Name: text})
		}
		r.mu.Unlock()
		if progress := backupplan.Names(items); progress != last {
			last = progress
			r.showProgress(ctx, progress)
		}
	}
}

func (r *run) showProgress(ctx context.Context, progress string) {
	_ = r.Book.NoteRuns(ctx, func(runs *backupplan.Runs) { // it is only for display
		if runs.Running.Time.Equal(r.made.Time) {
			runs.Progress = progress
		}
	})
}
