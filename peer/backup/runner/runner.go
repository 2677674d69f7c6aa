// Package runner completes each cluster backup with its volumes and images, and writes its manifest. It runs on the leader of the meta shard.
//
// All progress is in records or in the backup location, so the next leader continues a run. Local volumes are uploaded by their own peer, and those
// of guests by the leader. The nodes of replicated volumes start those backups; the runner waits for them.
package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/sleep"
	"shoal/internal/stall"
	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/localvol"
	"shoal/peer/backup/manifest"
	"shoal/peer/backup/target"
	"shoal/peer/registry/imageapi"
	"shoal/placement/replvol"
)

// Book has the records of backups.
type Book interface {
	Backups(ctx context.Context) (backupplan.Settings, backupplan.State, error)
	Follow(ctx context.Context, changed func())
	Runs(ctx context.Context) (backupplan.Runs, error)
	NoteRuns(ctx context.Context, alter func(*backupplan.Runs)) error
	LocalVolumes(ctx context.Context) (map[string]backupplan.LocalVolume, error)
	SetLocalVolume(ctx context.Context, name string, state *backupplan.LocalVolume) error
}

// Location opens the backup location, and applies the retention to the cluster backups in it.
type Location interface {
	Open(ctx context.Context, to string) (target.Depot, error)
	// Prune calls more afterwards, unless all backups are kept.
	Prune(ctx context.Context, place target.Depot, settings backupplan.Settings, more func() error)
}

// Registry has the images.
type Registry interface {
	Contents(ctx context.Context) ([]imageapi.Listed, error)
	InUse(ctx context.Context) (func(imageapi.Listed) bool, error)
	Open(ctx context.Context, blob imageapi.Blob) (io.ReadCloser, error)
}

// Replicated are the records of replicated volumes.
type Replicated interface {
	Known() bool
	Get(name string) *replvol.Record
}

// Uploaders are the full peers.
type Uploaders interface {
	Poll(ctx context.Context, peerID string, o localvol.Order) (localvol.Status, error)
}

// Runner is the leader's part of backups. Its fields are set once.
type Runner struct {
	// Cluster is the cluster's ID, and Self this peer's.
	Cluster, Self string
	Book          Book
	Location      Location
	Client        kubernetes.Interface
	Registry      Registry
	Replicated    Replicated
	Uploaders     Uploaders
	IsAlive       func(peerID string) bool
	// Now is the cluster's clock.
	Now func() time.Time
	Log *slog.Logger
}

const (
	// interval is also how often the files of the last backup are looked for in a directory. Requests to a bucket cost money.
	interval       = 15 * time.Second
	bucketInterval = 10 * time.Minute
)

// Run completes backups until ctx ends.
func (r *Runner) Run(ctx context.Context) {
	changed := make(chan struct{}, 1)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() {
		r.Book.Follow(ctx, func() {
			select {
			case changed <- struct{}{}:
			default:
			}
		})
	})
	for checked := time.Now(); ctx.Err() == nil; {
		settings, state, err := r.Book.Backups(ctx)
		runs, unread := r.Book.Runs(ctx)
		made, due := runs.Next(settings, state, r.Now())
		switch err = errors.Join(err, unread); {
		case err != nil:
		case due:
			if err = r.complete(ctx, settings, made); err == nil {
				continue
			}
		case time.Since(checked) >= bucketInterval || time.Since(checked) >= interval && !target.IsBucket(settings.To):
			checked = time.Now()
			err = r.checkFiles(ctx, runs.In(settings).Last)
		}
		pause := interval
		if err != nil && ctx.Err() == nil {
			r.Log.Debug("cannot complete or check the last backup now", "error", err)
			if due {
				pause = time.Second
			}
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(pause):
		}
	}
}

// run is the second part of one backup.
type run struct {
	*Runner
	settings backupplan.Settings
	made     backupplan.Made
	place    target.Depot
	listed   map[string]backupplan.Stored
	nodes    map[string]*corev1.Node

	mu      sync.Mutex
	states  map[string]backupplan.LocalVolume
	pending map[string]string // what is being stored, by a key of its own
}

// complete stores the volumes and images of a cluster backup. Its error means that the cluster could not be read or written, and the run is not over.
func (r *Runner) complete(ctx context.Context, settings backupplan.Settings, made backupplan.Made) error {
	err := r.Book.NoteRuns(ctx, func(runs *backupplan.Runs) {
		if !runs.Running.Time.Equal(made.Time) {
			*runs = backupplan.Runs{Running: made, Since: r.Now(), Last: runs.Last}
		}
	})
	if err != nil {
		return err
	}
	current := &run{Runner: r, settings: settings, made: made, pending: map[string]string{}}
	ctx, cancel := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	defer reporting.Wait()
	defer cancel()
	reporting.Go(func() { current.report(ctx, cancel) })
	report, err := current.store(ctx)
	if err = errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	if report.Complete() {
		r.Log.Info("completed a backup with its volumes and images", "name", made.Name)
	} else {
		r.Log.Error("a backup is incomplete", "name", made.Name, "lacks", backupplan.Names(report.With(backupplan.Failed)), "error", report.Failed)
	}
	report.Finished = r.Now()
	return r.Book.NoteRuns(ctx, func(runs *backupplan.Runs) { *runs = backupplan.Runs{Last: report} })
}

func (r *run) store(ctx context.Context) (backupplan.Report, error) {
	report := backupplan.Report{Backup: r.made}
	bound, pods, err := r.inventory(ctx)
	if err != nil {
		return report, err
	}
	images, err := r.Registry.Contents(ctx)
	if err != nil {
		return report, err
	}
	if r.place, err = r.Location.Open(ctx, r.settings.To); err == nil {
		r.listed, err = r.list(ctx)
	}
	if err != nil {
		report.Failed = err.Error()
		return report, nil
	}
	m := &manifest.Manifest{Backup: r.made.Name}
	var failures map[string]string
	var parts sync.WaitGroup
	parts.Go(func() { failures = r.storeLocal(ctx, bound, pods) })
	parts.Go(func() { m.Images, m.Blobs = r.storeImages(ctx, images) })
	parts.Wait()
	m.Volumes = r.account(ctx, bound, failures)
	report.SetItems(m.Items())
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	_, err = stall.Watch(ctx, func(ctx context.Context, _ func()) (any, error) { return nil, m.Put(ctx, r.place, r.settings.For) })
	if err != nil {
		report.Failed = err.Error()
		return report, nil
	}
	r.Location.Prune(ctx, r.place, r.settings, func() error { return manifest.Prune(ctx, r.place, r.Cluster, r.chainFiles()) })
	return report, nil
}

func (r *run) list(ctx context.Context) (map[string]backupplan.Stored, error) {
	return stall.Watch(ctx, func(ctx context.Context, _ func()) (map[string]backupplan.Stored, error) {
		return target.DataFiles(ctx, r.place, r.Cluster)
	})
}

// inventory reads the claims that the cluster backup has, and the pods if one of the claims is local. It forgets the volumes that are gone.
func (r *run) inventory(ctx context.Context) (bound []manifest.Bound, pods []corev1.Pod, err error) {
	if !r.Replicated.Known() {
		return nil, nil, errors.New("the records of replicated volumes are not known yet")
	}
	core := r.Client.CoreV1()
	pvs, noVolumes := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	claims, noClaims := core.PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	nodes, noNodes := core.Nodes().List(ctx, metav1.ListOptions{})
	r.states, err = r.Book.LocalVolumes(ctx)
	if err := errors.Join(err, noVolumes, noClaims, noNodes); err != nil {
		return nil, nil, err
	}
	r.nodes = map[string]*corev1.Node{}
	for i, node := range nodes.Items {
		r.nodes[node.Name] = &nodes.Items[i]
	}
	bound = slices.DeleteFunc(manifest.Inventory(claims.Items, pvs.Items, r.Replicated.Get), func(b manifest.Bound) bool {
		return b.PV.CreationTimestamp.After(r.made.Time)
	})
	gone := maps.Clone(r.states)
	namespaces := map[string]bool{}
	for _, b := range bound {
		if b.Kind == backupplan.Local && b.Outcome == "" {
			delete(gone, b.Volume)
			namespaces[b.Claim.Namespace] = true
		}
	}
	for name := range gone {
		delete(r.states, name)
		if err := r.Book.SetLocalVolume(ctx, name, nil); err != nil {
			return nil, nil, err
		}
	}
	for namespace := range namespaces {
		list, err := core.Pods(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, nil, err
		}
		pods = append(pods, list.Items...)
	}
	return bound, pods, nil
}

// chainFiles are the files that the next backups may continue.
func (r *run) chainFiles() map[string]bool {
	names := map[string]bool{}
	for _, state := range r.states {
		for _, chain := range []*backupplan.Chain{state.Newest, state.Good} {
			for i := 0; chain != nil && i < len(chain.Files); i++ {
				names[chain.Files[i].Name] = true
			}
		}
	}
	return names
}

// note says what is being stored. An empty text ends that.
func (r *run) note(key, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending[key] = text; text == "" {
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
			_ = r.Book.NoteRuns(ctx, func(runs *backupplan.Runs) { // it is only for display
				if runs.Running.Time.Equal(r.made.Time) {
					runs.Progress = progress
				}
			})
		}
	}
}

// checkFiles notes whether the location still has the files of the last backup's local volumes and images.
func (r *Runner) checkFiles(ctx context.Context, last backupplan.Report) error {
	if last.Backup.Name == "" || last.Failed != "" {
		return nil
	}
	broken, err := stall.Watch(ctx, func(ctx context.Context, _ func()) (string, error) { return r.findDamage(ctx, last) })
	if err != nil || broken == last.Broken {
		return err
	}
	return r.Book.NoteRuns(ctx, func(runs *backupplan.Runs) {
		if runs.Last.Backup.Time.Equal(last.Backup.Time) {
			runs.Last.Broken = broken
		}
	})
}

func (r *Runner) findDamage(ctx context.Context, last backupplan.Report) (string, error) {
	place, err := r.Location.Open(ctx, last.Backup.To)
	if err != nil {
		return "", err
	}
	listed, err := target.DataFiles(ctx, place, r.Cluster)
	if err != nil {
		return "", err
	}
	state := backupplan.Complete
	if len(last.With(backupplan.Failed)) > 0 {
		state = backupplan.Incomplete
	}
	index, err := manifest.ReadIndex(ctx, place, target.ManifestName(last.Backup.Name, state))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Sprintf("backup file %s is missing", target.ManifestName(last.Backup.Name, state)), nil
	}
	var all backupplan.Chain
	for _, name := range slices.Sorted(maps.Keys(index.Files)) {
		size := index.Files[name]
		if size == 0 {
			size = listed[name].Size
		}
		all.Files = append(all.Files, backupplan.Stored{Name: name, Size: size})
	}
	return all.Damage(listed), err
}
