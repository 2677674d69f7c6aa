//go:build linux

package containerd_test

import (
	"bytes"
	"errors"
	"math/rand"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

func TestImportRepairsUnpackedFiles(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	h := newHost(t, nil)
	layer, err := random.Layer(100, types.DockerLayer, random.WithSource(rand.NewSource(1)))
	check(err)
	image, err := mutate.AppendLayers(probeImage(t), layer)
	check(err)
	var archive bytes.Buffer
	check(tarball.Write(name.MustParseReference(imageName), image, &archive))
	load := func() {
		t.Helper()
		_, err := h.engine.Import(t.Context(), bytes.NewReader(archive.Bytes()))
		check(err)
	}
	load()
	info, err := h.engine.Info(t.Context())
	check(err)
	find := func(pattern string) string {
		found, _ := filepath.Glob(filepath.Join(info.ImageRoot, "snapshots", "*", "fs", pattern))
		if len(found) != 1 {
			t.Fatalf("%s is at %q", pattern, found)
		}
		return found[0]
	}
	lower, upper := find("probe"), find("random_file*")
	h.waitExit(h.run(h.spec(h.sandbox(nil), "exit", "0")).ID) // the container keeps the snapshots in use
	check(errors.Join(os.Truncate(lower, 0), os.Remove(upper)))

	load()
	if state := h.waitExit(h.run(h.spec(h.sandbox(nil), "exit", "3")).ID); state.ExitCode != 3 {
		t.Errorf("after the repair: %+v", state)
	}
	repaired, err := os.Stat(upper)
	check(err)
	load()
	if again, err := os.Stat(upper); err != nil || repaired.Size() != 100 || !os.SameFile(repaired, again) {
		t.Errorf("the file has %d bytes, or was replaced although it is intact: %v", repaired.Size(), err)
	}
}
