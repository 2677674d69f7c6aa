package e2e

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"path/filepath"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

func containerRunsAsNamedUser(t *testing.T, c *cluster) {
	const image = "shoal.local/users:1"
	var files bytes.Buffer
	archive := tar.NewWriter(&files)
	for path, content := range map[string]string{"etc/passwd": "www:x:33:34::/tmp:/bin/sh\n", "etc/group": "www:x:34:\nstaff:x:50:\n"} {
		must(t, archive.WriteHeader(&tar.Header{Name: path, Mode: 0o644, Size: int64(len(content))}))
		_, err := archive.Write([]byte(content))
		must(t, err)
	}
	must(t, archive.Close())
	base, err := tarball.ImageFromPath(tools.image, nil)
	must(t, err)
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil })
	must(t, err)
	withUsers, err := mutate.AppendLayers(base, layer)
	must(t, err)
	tag, err := name.NewTag(image)
	must(t, err)
	file := filepath.Join(t.TempDir(), "users.tar")
	must(t, tarball.WriteToFile(file, tag, withUsers))
	_, err = c.Peers[0].Command(t.Context(), "image", "import", file)
	must(t, err)

	ns := c.namespace(t, "user-names")
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: %s, annotations: {shoal.io/user: "%s"}}, spec: {containers: [{name: main, image: %s}]}}`
	for name, user := range map[string]string{"user": "www", "group": "www:staff", "unknown": "nobody-here"} {
		c.apply(t, ns, fmt.Sprintf(pod, name, user, image))
	}
	for name, want := range map[string]string{"user": "uid=33(www) gid=34(www)", "group": "uid=33(www) gid=50(staff)"} {
		c.podIs(t, ns, name, "ready", ready)
		wants(t, c.kubectl(t, "-n", ns, "exec", name, "--", "id"), want)
	}
	c.eventSays(t, ns, "unknown", "Failed", "nobody-here")
}
