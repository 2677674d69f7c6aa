// Package autodeploy applies manifests, installs charts and imports images from a directory on this host, at startup and whenever a file changes. An
// air-gapped host can be provisioned from that one directory.
//
//	manifests/   Kubernetes objects, in .yaml, .yml and .json, also in subdirectories; k3s' HelmChart manifests are installed
//	charts/      NAME.tgz or a directory NAME with a chart, and NAME.yaml with its values; in a subdirectory NAMESPACE for another namespace
//	images/      tarballs from docker save, or with an OCI layout
//
// Each peer applies its own directory and records an inventory in a Secret. So objects whose files are removed are pruned, and peers that define the
// same object differently report a conflict instead of overwriting each other.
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

// Beside them, a directory may hold static pods, which belong to this host alone and need no API ([StaticPods]).

// Folders is what a peer does with its host's folders. Its fields are set once.
type Folders struct {
	// Root is the directory with the three others. If it is the peer's own, they are made; elsewhere they may be on a disk that is not mounted.
	Root string
	Own  bool
	// Node is this peer's node, Peer its ID, which changes when it begins anew. Alive says which other nodes' peers are up.
	Node, Peer string
	Alive      func(node string) bool
	// API is a client of the cluster with all rights, Ready waits until it serves. A guest has none, and only its images and static pods count.
	API   *rest.Config
	Ready func(ctx context.Context) error
	// Release has Helm make or remove a release, and returns its revision.
	Release func(ctx context.Context, job ChartJob) (revision int, err error)
	Images  Images
	Static  StaticPods
	// OtherProblems are those of this host's other configuration files, which are listed with them. May be nil.
	OtherProblems func() []string
	// Failed is told of each new problem.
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

// Run follows the directories until ctx ends.
func (f *Folders) Run(ctx context.Context) error {
	watched := f.Root
	if f.Own {
		watched = "" // much else changes there
		for _, name := range []string{manifestsDir, chartsDir, imagesDir} {
			if err := os.MkdirAll(filepath.Join(f.Root, name), 0o700); err != nil {
				f.note(name, []Problem{{File: name, Text: unwrapped(err)}})
			}
		}
	}
	f.Images.begin()
	if f.API == nil {
		f.runAsGuest(ctx, watched)
		return nil
	}
	manifests, charts := f.keep(manifestsDir, &manifests{}), f.keep(chartsDir, &releases{of: f, rival: helmChartsRecord})
	helmCharts := f.keep(helmChartsRecord, f.helmCharts(ctx))
	// The first time in this order: pods may need the images, and charts what the manifests define.
	var all sync.WaitGroup
	all.Go(func() { f.followStatic(ctx) })
	before := make(chan struct{})
	close(before)
	for _, dir := range []struct {
		name, path string
		look       func(ctx context.Context) (problems []Problem, waiting bool)
	}{
		{imagesDir, imagesDir, f.importImages}, {manifestsDir, manifestsDir, manifests.look}, {chartsDir, chartsDir, charts.look},
		{helmChartsRecord, manifestsDir, helmCharts.look},
	} {
		after, done := before, make(chan struct{})
		before = done
		all.Go(func() {
			first := sync.OnceFunc(func() { close(done) })
			defer first()
			<-after
			follow(ctx, f.Log, watched, filepath.Join(f.Root, dir.path), func(ctx context.Context) bool {
				defer first()
				problems, waiting := dir.look(ctx)
				return f.note(dir.name, problems) && !waiting
			})
		})
	}
	all.Wait()
	return nil
}

// runAsGuest reports manifests and charts as problems, so that nobody waits for them in vain.
func (f *Folders) runAsGuest(ctx context.Context, watched string) {
	var all sync.WaitGroup
	all.Go(func() { f.followStatic(ctx) })
	for _, name := range []string{imagesDir, manifestsDir, chartsDir} {
		path := filepath.Join(f.Root, name)
		all.Go(func() {
			follow(ctx, f.Log, watched, path, func(ctx context.Context) bool {
				if name == imagesDir {
					problems, waiting := f.importImages(ctx)
					return f.note(name, problems) && !waiting
				}
				var problems []Problem
				if entries, _ := os.ReadDir(path); len(entries) > 0 {
					problems = []Problem{{File: name, Text: "a guest may not change the cluster: move these files to a full peer"}}
				}
				f.note(name, problems)
				return true
			})
		})
	}
	all.Wait()
}

// Problems are those that there are now.
func (f *Folders) Problems() []string {
	var list []string
	if f.OtherProblems != nil {
		list = f.OtherProblems()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, dir := range slices.Sorted(maps.Keys(f.problems)) {
		for _, problem := range f.problems[dir] {
			if text := problem.String(); !slices.Contains(list, text) { // that none can be read is said once
				list = append(list, text)
			}
		}
	}
	return list
}

// note keeps the problems of a directory, tells of new ones, and reports whether there are none.
func (f *Folders) note(dir string, problems []Problem) (well bool) {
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
