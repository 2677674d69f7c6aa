package images

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

func TestSelection(t *testing.T) {
	dir := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	page, edited := filepath.Join(dir, "index.html"), time.Unix(1_700_000_000, 0)
	check(os.MkdirAll(filepath.Join(dir, "modules", "big"), 0o755))
	check(os.WriteFile(page, []byte("1"), 0o600))
	selection := Selection{
		Omit: func(name string) bool { return name == "modules" }, Create: []string{"a/b.ini", "index.html", "modules/"}, FileName: "content",
	}
	before, err := Fingerprint(dir, selection)
	check(err)
	check(os.Chtimes(page, edited, edited))
	if after, err := Fingerprint(dir, selection); after != before || err != nil {
		t.Errorf("a new time changed the fingerprint (%v)", err)
	}

	for _, c := range []struct {
		source    string
		selection Selection
		want      string
	}{{dir, selection, "index.html a/ a/b.ini modules/"}, {page, Selection{FileName: "content"}, "content"}} {
		var layer bytes.Buffer
		check(c.selection.write(&layer, c.source, true))
		var names []string
		for archive := tar.NewReader(&layer); ; {
			header, err := archive.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			check(err)
			if names = append(names, header.Name); len(names) == 1 && (!header.ModTime.Equal(edited) || header.Size != 1) {
				t.Errorf("%s has the time %s and %d bytes", header.Name, header.ModTime, header.Size)
			}
		}
		if got := strings.Join(names, " "); got != c.want {
			t.Errorf("the layer has %q, want %q", got, c.want)
		}
	}

	check(os.WriteFile(page, []byte("2"), 0o600))
	if after, err := Fingerprint(dir, selection); after == before || err != nil {
		t.Errorf("new content did not change the fingerprint (%v)", err)
	}
}

func TestOpenArchivesJoinsPlatforms(t *testing.T) {
	var paths []string
	for _, architecture := range []string{"amd64", "arm64"} {
		path := filepath.Join(t.TempDir(), "image.tar")
		image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: architecture})
		if err == nil {
			err = tarball.WriteToFile(path, name.MustParseReference("app:1"), image)
		}
		if err != nil {
			t.Fatal(err)
		}
		paths = append(paths, path)
	}
	source, err := OpenArchives(paths...)
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()
	index, err := v1.ParseIndexManifest(bytes.NewReader(source.root().data))
	if err != nil || len(index.Manifests) != 2 || index.Manifests[1].Platform.Architecture != "arm64" ||
		!slices.Equal(source.Platforms(), []string{"linux/amd64", "linux/arm64"}) {
		t.Errorf("the index is %s (%v)", source.root().data, err)
	}
}
