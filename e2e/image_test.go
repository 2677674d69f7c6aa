package e2e

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"shoal/sim/lab"
)

// testImage holds a static busybox and e2e. By default it pauses.
const testImage = "shoal.local/e2e:1"

// writeTestImage puts the image together from this host's static busybox.
func writeTestImage(archive, e2e string) error {
	image, err := newTestImage(e2e)
	if err != nil {
		return err
	}
	tag, err := name.NewTag(testImage)
	if err != nil {
		return err
	}
	return tarball.WriteToFile(archive, tag, image)
}

func newTestImage(e2e string) (v1.Image, error) {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return nil, fmt.Errorf("busybox is needed inside the tests' containers: apt-get install busybox-static (hack/tools/setup.sh does)")
	}
	applets, err := exec.Command(busybox, "--list").Output()
	if err != nil {
		return nil, err
	}
	var files bytes.Buffer
	archive := tar.NewWriter(&files)
	for _, dir := range []string{"bin/", "etc/", "tmp/", "root/"} {
		if err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: dir, Mode: 0o777}); err != nil {
			return nil, err
		}
	}
	for path, source := range map[string]string{"bin/busybox": busybox, "bin/e2e": e2e} {
		content, err := os.ReadFile(source)
		if err != nil {
			return nil, err
		}
		if err := archive.WriteHeader(&tar.Header{Name: path, Mode: 0o755, Size: int64(len(content))}); err != nil {
			return nil, err
		}
		if _, err := archive.Write(content); err != nil {
			return nil, err
		}
	}
	for applet := range strings.FieldsSeq(string(applets)) {
		if applet == "busybox" {
			continue
		}
		if err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "bin/" + applet, Linkname: "busybox"}); err != nil {
			return nil, err
		}
	}
	if err := archive.Close(); err != nil {
		return nil, err
	}
	return lab.ImageOf(files.Bytes(), v1.Config{Entrypoint: []string{"/bin/e2e"}, Cmd: []string{"pause"}, Env: []string{"PATH=/bin"}})
}

// files are what an image holds: for a path in it, one of this host.
type files map[string]string

// load gives every peer an image that stands for a product's own.
func (c *cluster) load(t *testing.T, reference string, how v1.Config, content files) {
	t.Helper()
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	must(t, archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "tmp/", Mode: 0o1777}))
	for inside, outside := range content {
		data, err := os.ReadFile(outside)
		must(t, err)
		must(t, archive.WriteHeader(&tar.Header{Name: strings.TrimPrefix(inside, "/"), Mode: 0o755, Size: int64(len(data))}))
		_, err = archive.Write(data)
		must(t, err)
	}
	must(t, archive.Close())
	image, err := lab.ImageWith(how, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
	must(t, err)
	tag, err := name.NewTag(reference)
	must(t, err)
	file := filepath.Join(t.TempDir(), "image.tar")
	must(t, tarball.WriteToFile(file, tag, image))
	for _, peer := range c.Peers {
		_, err := peer.Command(t.Context(), "image", "import", file)
		must(t, err)
	}
}
