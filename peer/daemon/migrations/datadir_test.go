package migrations

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/atomicfile"
	"shoal/peer/host/datadir"
	"shoal/runtime/capacity"
	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
	"shoal/runtime/stats"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// create adds files to a data directory. Each contains its name.
func create(t *testing.T, dir datadir.Dir, files ...string) {
	t.Helper()
	for _, file := range files {
		path := filepath.Join(string(dir), file)
		must(t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(file), 0o600))
	}
}

// wantFiles checks that a data directory has the created files unchanged, and besides them only the added ones.
func wantFiles(t *testing.T, dir datadir.Dir, created []string, added ...string) {
	t.Helper()
	root := os.DirFS(string(dir))
	var got []string
	must(t, fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			got = append(got, name)
		}
		return err
	}))
	slices.Sort(got)
	if want := slices.Sorted(slices.Values(slices.Concat(created, added))); !slices.Equal(got, want) {
		t.Errorf("the directory has %q, want %q", got, want)
	}
	for _, name := range created {
		if content, err := fs.ReadFile(root, name); err != nil || string(content) != name {
			t.Errorf("%s has become %q: %v", name, content, err)
		}
	}
}

const checkpoint = "node/pods/uid/pod.json"

func TestDataDirectoryOnlyGetsFiles(t *testing.T) {
	for name, c := range map[string]struct{ has, gets []string }{
		"a node of 0.3": {[]string{checkpoint}, []string{"node/small-reserve"}},
		"a node of 0.4": {[]string{checkpoint, "node/large-reserve"}, nil},
		"a new node":    {nil, []string{"node/large-reserve"}}, // which the last release needs after a rollback
		"a new guest":   {[]string{"node/stream"}, []string{"node/large-reserve"}},
		"a witness":     {[]string{"witness"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			dir := datadir.Dir(t.TempDir())
			create(t, dir, c.has...)
			for range 2 {
				must(t, DataDirectory(dir))
				wantFiles(t, dir, c.has, c.gets...)
			}
		})
	}
}

func TestDataDirectoryContinuesAfterACrash(t *testing.T) {
	dir := datadir.Dir(t.TempDir())
	create(t, dir, checkpoint, string(datadir.SmallReserve)+atomicfile.Partial)
	must(t, DataDirectory(dir))
	wantFiles(t, dir, []string{checkpoint}, "node/small-reserve")
}

// Without its marker a node would get the wrong reserve, now or at its next start. So the start fails.
func TestDataDirectoryThatAcceptsNoWrite(t *testing.T) {
	for mark, has := range map[datadir.Mark][]string{datadir.SmallReserve: {checkpoint}, largeReserve: nil} {
		dir := datadir.Dir(t.TempDir())
		unfinished := string(mark) + atomicfile.Partial
		blocked := append(slices.Clone(has), unfinished+"/file") // unlike permissions, a directory in the way also stops root
		create(t, dir, blocked...)
		if err := DataDirectory(dir); err == nil || !strings.Contains(err.Error(), "memory reserve in "+string(dir)) {
			t.Errorf("%s: the error is %v", mark, err)
		}
		wantFiles(t, dir, blocked)
		must(t, os.RemoveAll(filepath.Join(string(dir), unfinished)), DataDirectory(dir))
		wantFiles(t, dir, has, string(mark))
	}
}

// TestUpgradedFullNodeAdmitsItsPodsAgain starts a node twice, and asks for all the memory that 0.3 offered: the capacity less 100 MiB.
func TestUpgradedFullNodeAdmitsItsPodsAgain(t *testing.T) {
	runtime := podstest.NewEngine()
	runtime.Memory = engine.MemoryRoom{Limit: 2 << 30}
	requests := corev1.ResourceList{corev1.ResourceMemory: *resource.NewQuantity(2<<30-100<<20, resource.BinarySI)}
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests}}}}}
	pod.UID = "full"
	for _, upgraded := range []bool{true, false} {
		dir := datadir.Dir(t.TempDir())
		if upgraded {
			create(t, dir, checkpoint)
		}
		for start := range 2 {
			must(t, DataDirectory(dir))
			small, err := dir.Has(datadir.SmallReserve)
			must(t, err)
			host, err := stats.OpenHost(stats.HostConfig{Engine: runtime, DataDir: string(dir), SmallReserve: small})
			must(t, err)
			create(t, dir, checkpoint)
			ledger := capacity.NewLedger()
			ledger.SetCapacity(capacity.Capacity{Allocatable: host.Allocatable()})
			ledger.SetRunning(nil)
			if answer := ledger.Reserve(capacity.Reservations([]*corev1.Pod{pod}, nil), time.Now())[0]; answer.Granted != upgraded {
				t.Errorf("upgraded %t, start %d: %+v", upgraded, start, answer)
			}
		}
	}
}
