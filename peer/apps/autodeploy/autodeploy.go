// Package autodeploy applies manifests, installs charts and imports images from a directory on this host, at startup and whenever a file changes. An
// air-gapped host can be provisioned from that one directory.
//
//	manifests/   Kubernetes objects, in .yaml, .yml and .json, also in subdirectories; k3s' HelmChart manifests are installed
//	charts/      NAME.tgz or a directory NAME with a chart, and NAME.yaml with its values; in a subdirectory NAMESPACE for another namespace
//	images/      tarballs from docker save, or with an OCI layout
//
// Each peer applies its own directory and records an inventory in a Secret. So objects whose files are removed are pruned, unless they hold data.
// Peers that define the same object differently report a conflict instead of overwriting each other.
package autodeploy

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"k8s.io/client-go/rest"
)

// A further directory may hold static pods, which belong to this host alone and need no API ([StaticPods]).

// Folders reconciles a host's auto-deploy directories. Set its fields before Run, and do not change them afterwards.
type Folders struct {
	// Root is the parent of the three directories. Own is set if Root is the peer's data directory. Only then are the three
	// directories created, because any other Root may be on a disk that is not mounted yet.
	Root string
	Own  bool
	// Node is this peer's node name. Peer is its peer ID, which changes when the host joins with a new identity. Alive reports
	// whether the peer of another node is up.
	Node, Peer string
	Alive      func(node string) bool
	// API configures a client with full permissions, and Ready waits until the API serves. API is nil on a guest, which handles
	// only images and static pods.
	API   *rest.Config
	Ready func(ctx context.Context) error
	// Release runs Helm to install, upgrade or uninstall a release, and returns the release's revision.
	Release func(ctx context.Context, job ChartJob) (revision int, err error)
	Images  Images
	Static  StaticPods
	// OtherProblems returns the problems of this host's other configuration files, which Problems includes. May be nil.
	OtherProblems func() []string
	// Failed is called once for each new problem that is not transient.
	Failed func(Problem)
	Log    *slog.Logger

	mu       sync.Mutex
	problems map[string][]Problem // by directory
}

// Names of the three directories.
const (
	manifestsDir = "manifests"
	chartsDir    = "charts"
	imagesDir    = "images"
)

// Run watches and reconciles the directories until ctx is done.
func (f *Folders) Run(ctx context.Context) error {
	watched := f.Root
	if f.Own {
		watched = "" // the data directory changes too often to be watched
		for _, name := range []string{manifestsDir, chartsDir, imagesDir} {
			if err := os.MkdirAll(filepath.Join(f.Root, name), 0o700); err != nil {
				f.setProblems(name, []Problem{{File: name, Text: pathErrorText(err)}})
			}
		}
	}
	f.Images.load()
	if f.API == nil {
		f.runAsGuest(ctx, watched)
		return nil
	}
	manifests := f.newReconciler(manifestsDir, &manifests{})
	charts := f.newReconciler(chartsDir, &releases{of: f, otherInventory: helmChartsRecord})
	helmCharts := f.newReconciler(helmChartsRecord, f.helmCharts(ctx))
	// The first passes run in this order: pods may need the images, and charts may need objects from the manifests.
	var all sync.WaitGroup
	all.Go(func() { f.followStatic(ctx) })
	before := make(chan struct{})
	close(before)
	for _, dir := range []struct {
		name, path string
		pass       func(ctx context.Context) (problems []Problem, waiting bool)
	}{
		{imagesDir, imagesDir, f.importImages}, {manifestsDir, manifestsDir, manifests.pass}, {chartsDir, chartsDir, charts.pass},
		{helmChartsRecord, manifestsDir, helmCharts.pass},
	} {
		after, done := before, make(chan struct{})
		before = done
		all.Go(func() {
			first := sync.OnceFunc(func() { close(done) })
			defer first()
			<-after
			follow(ctx, f.Log, watched, filepath.Join(f.Root, dir.path), func(ctx context.Context) bool {
				defer first()
				problems, waiting := dir.pass(ctx)
				return f.setProblems(dir.name, problems) && !waiting
			})
		})
	}
	all.Wait()
	return nil
}

// runAsGuest handles images and static pods. It reports manifests and charts as problems, so that the user learns that they are not applied.
func (f *Folders) runAsGuest(ctx context.Context, watched string) {
	var all sync.WaitGroup
	all.Go(func() { f.followStatic(ctx) })
	for _, name := range []string{imagesDir, manifestsDir, chartsDir} {
		path := filepath.Join(f.Root, name)
		all.Go(func() {
			follow(ctx, f.Log, watched, path, func(ctx context.Context) bool {
				if name == imagesDir {
					problems, waiting := f.importImages(ctx)
					return f.setProblems(name, problems) && !waiting
				}
				var problems []Problem
				if entries, _ := os.ReadDir(path); len(entries) > 0 {
					problems = []Problem{{File: name, Text: "a guest may not change the cluster: move these files to a full peer"}}
				}
				f.setProblems(name, problems)
				return true
			})
		})
	}
	all.Wait()
}

// Problems returns the current problems, one message each.
func (f *Folders) Problems() []string {
	var list []string
	if f.OtherProblems != nil {
		list = f.OtherProblems()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, dir := range slices.Sorted(maps.Keys(f.problems)) {
		for _, problem := range f.problems[dir] {
			if text := problem.String(); !slices.Contains(list, text) { // an unreadable Root is reported only once
				list = append(list, text)
			}
		}
	}
	return list
}

// setProblems stores the problems of a directory, reports the new ones, and returns true if there are none.
func (f *Folders) setProblems(dir string, problems []Problem) (ok bool) {
	for i := range problems {
		problems[i].Text = strings.ReplaceAll(strings.TrimSpace(problems[i].Text), "\n", "; ")
	}
	f.mu.Lock()
	before := f.problems[dir]
	if f.problems == nil {
		f.problems = map[string][]Problem{}
	}
	f.problems[dir] = problems
	f.mu.Unlock()
	for _, problem := range problems {
		if !problem.Passing && !slices.Contains(before, problem) {
			f.Log.Warn("a file could not be applied", "file", problem.File, "error", problem.Text)
			f.Failed(problem)
		}
	}
	if len(problems) == 0 && len(before) > 0 {
		f.Log.Info("all files of a directory are applied", "folder", dir)
	}
	return len(problems) == 0
}
