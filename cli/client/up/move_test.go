package up

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/cli/client/tarballs"
)

// dockerHost has a project with one mount, and a command named docker that runs the cases of a shell script. Its volume is in engine/data.
type dockerHost struct {
	laptop
	tar string
}

func newDockerHost(t *testing.T, mount string) *dockerHost {
	h := &dockerHost{laptop: laptop{t: t, dir: t.TempDir()}, tar: must(exec.LookPath("tar"))}
	t.Setenv("PATH", h.dir)
	h.write("compose.yaml", "services: {db: {image: a, volumes: ['"+mount+":/a']}}\nvolumes: {rows: {}}")
	return h
}

func (h *dockerHost) docker(cases string) {
	h.write("docker", fmt.Sprintf("#!/bin/sh\ncase $1 in %s volume) echo shop_rows;; info) echo {};; cp) %s c -C %s/engine data;; esac\n",
		cases, h.tar, h.dir))
}

// copyAll plans `peer up --copy-data=all`, whose error must have the text want, or be nil without one. It returns the release's claim.
func (h *dockerHost) copyAll(want string, deployed bool, claims ...corev1.PersistentVolumeClaim) (claim corev1.PersistentVolumeClaim) {
	h.t.Helper()
	project, _, err := load.Project(h.t.Context(), load.Options{Dir: h.dir, Name: "shop"})
	result := compose.Convert(compose.Input{Project: must(project, err), Cluster: compose.Cluster{Claims: claims}, MayCopyData: true})
	d := &deployment{target: &target{namespace: "shop"}, images: &imageSet{project: project}, deployed: deployed}
	must(0, d.adopt(result))
	var out bytes.Buffer
	err = (&Command{CopyData: copyAllData}).offerMoves(h.t.Context(), stdio.Streams{Out: &out}, d)
	if (err != nil) != (want != "") || err != nil && (!strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "--copy-data=none")) {
		h.t.Errorf("the error is %v, want %q; the output is %q", err, want, &out)
	}
	for _, object := range result.Objects {
		if found, is := object.Object.(*corev1.PersistentVolumeClaim); is {
			claim = *found
		}
	}
	return claim
}

func TestCopyAllDataCopiesOrRefuses(t *testing.T) {
	h := newDockerHost(t, "rows")
	claim := h.copyAll("", false) // no engine is installed
	h.docker("*) echo permission denied >&2; exit 1;;")
	h.copyAll("permission denied", false)

	h.write("engine/data/rows", "monday")
	record := copyRecord{Source: transfer{}.sourceID()}
	must(0, tarballs.Load(t.Context(), filepath.Join(h.dir, "engine/data"), "", stdio.Streams{}, func(archive io.Reader) (err error) {
		record.Files, err = tarballs.Fingerprint(archive)
		return err
	}))
	claim.Annotations[compose.CopyAnnotation] = string(must(json.Marshal(record)))
	h.copyAll("cannot compare volume shop_rows", false, claim)
	h.copyAll("", true, claim)
	h.docker("")
	h.copyAll("", false, claim)
	h.write("engine/data/rows", "friday")
	h.copyAll("volume shop_rows in docker has changed since", false, claim)
	h.docker("volume) ;;")
	h.copyAll("", false, claim)
}

func TestCopyAllDataWithoutARecord(t *testing.T) {
	h := newDockerHost(t, "rows")
	claim := h.copyAll("", false)
	claim.CreationTimestamp.Time = time.Now().Add(time.Hour)
	h.docker("")
	h.write("engine/data/rows", "monday")
	h.copyAll("was never copied into the claim rows", true, claim)
	claim.Annotations[compose.MovedAnnotation] = "true" // by version 0.5
	h.copyAll("", false, claim)
	claim.CreationTimestamp.Time = time.Now().Add(-time.Hour)
	h.copyAll("has changed since", false, claim)
}

func TestSecondMoveOfASmallDirectory(t *testing.T) {
	h := newDockerHost(t, "./data")
	h.write("data/app.db", "friday")
	claim := h.copyAll("", false)
	claim.CreationTimestamp.Time = time.Now().Add(-time.Hour)
	h.copyAll("", false, claim) // no engine is installed
	h.docker("")
	h.copyAll("./data has changed since", false, claim)
	h.copyAll("", true, claim) // an edit of a deployed project
	claim.CreationTimestamp.Time = time.Now()
	h.copyAll("", false, claim)
}

func TestCopyAllDataChecksSmallDirectories(t *testing.T) {
	h := newDockerHost(t, "./uploads")
	h.write("uploads/a.jpg", "a")
	for _, source := range []string{h.dir + "/uploads", "/run/desktop/mnt/host/wsl/docker-desktop-bind-mounts/Ubuntu/3f2a"} {
		h.docker(`ps) echo 1;; container) echo '[{"Name": "shop-db-1", "State": {"Running": true},
			"Config": {"Labels": {"com.docker.compose.project": "shop"}}, "Mounts": [{"RW": true, "Source": "` + source + `"}]}]';;`)
		h.copyAll("./uploads: shop-db-1", false)
	}
	h.docker(`info) echo '{"SecurityOptions": ["name=rootless"]}';;`)
	h.copyAll("", false)
	if os.Chown(filepath.Join(h.dir, "uploads/a.jpg"), 100032, 100032) == nil { // only root can create such a file
		h.copyAll("the ID 100032", false)
	}
}

func TestPendingGrowthIsExplained(t *testing.T) {
	var claim corev1.PersistentVolumeClaim
	claim.Name = "rows"
	claim.Spec.Resources.Requests = corev1.ResourceList{"storage": resource.MustParse("2Gi")}
	claim.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: corev1.PersistentVolumeClaimNodeResizeError, Message: "denied"}}
	for capacity, want := range map[string]string{"0": "", "2Gi": "", "1Gi": "the claim rows still has 1Gi instead of 2Gi: denied"} {
		claim.Status.Capacity = corev1.ResourceList{"storage": resource.MustParse(capacity)}
		if got := pendingGrowth(&claim); got != want {
			t.Errorf("with %s: %q, want %q", capacity, got, want)
		}
	}
}
