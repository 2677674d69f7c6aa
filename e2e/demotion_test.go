package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

// leaveForeignData gives a full peer an image and a local volume of a namespace that may not run on guests, and sees `peer set-trust` refuse until
// the volume is gone. It returns the check that the host has lost the image.
func (c *cluster) leaveForeignData(t *testing.T, name, dir string) (isGone func()) {
	_, archive, layer := freshImage(t, runtime.GOARCH, 1000)
	c.says(t, "image", "push", "-n", uninvited, archive, "foreign:1")
	c.apply(t, uninvited, strings.Replace(secretPod("foreign", name), testImage, "shoal.internal/"+uninvited+"/foreign:1", 1))
	c.podIs(t, uninvited, "foreign", "ready", ready)
	blob := filepath.Join(dir, "containerd", "io.containerd.content.v1.content", "blobs", "sha256", layer.Hex)
	if !exists(blob) {
		t.Fatalf("the host lacks %s", blob)
	}
	for _, args := range [][]string{{"set-trust", name, "guest"}, {"set-trust", name, "guest", "--yes"}} {
		_, err := c.Peers[0].Command(t.Context(), args...)
		wants(t, fmt.Sprint(err), "peer volume migrate "+uninvited+"/foreign", "nothing was changed")
	}
	volume := c.kubectl(t, "-n", uninvited, "get", "pvc", "foreign", "-o", "jsonpath={.spec.volumeName}")
	c.kubectl(t, "-n", uninvited, "delete", "pod/foreign", "pvc/foreign")
	c.kubectl(t, "wait", "pv/"+volume, "--for=jsonpath={.status.phase}=Released", "--timeout=60s")
	_, err := c.Peers[0].Command(t.Context(), "set-trust", name, "guest")
	wants(t, fmt.Sprint(err), "is kept for the deleted claim", "peer delete pv "+volume)
	c.says(t, "delete", "pv", volume)
	polling.Until(t, often, soon, "the dry run passes", func(ctx context.Context) error {
		_, err := c.Peers[0].Command(ctx, "set-trust", name, "guest")
		return err
	})
	archived := func() []string {
		dirs, _ := filepath.Glob(filepath.Join(dir, "node", "log-archive", uninvited+"_foreign_*")) // the pattern is valid
		return dirs
	}
	if len(archived()) == 0 {
		t.Fatal("the host has not archived the pod's log")
	}
	return func() {
		if left := archived(); len(left) > 0 {
			t.Errorf("the host still has %q", left)
		}
		polling.Until(t, often, soon, "the host has deleted the layer", func(context.Context) error {
			if exists(blob) {
				return fmt.Errorf("%s exists", blob)
			}
			return nil
		})
	}
}
