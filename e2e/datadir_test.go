package e2e

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/pki"
	"shoal/sim/lab"
)

var writeDataDirs = flag.Bool("write-datadirs", false, "let TestDataDirectoriesOfReleases build each release that has no recording, and write one")

// TestEveryReleaseIsRecorded needs no lab, so every run notices a release whose stored data is not tested.
func TestEveryReleaseIsRecorded(t *testing.T) {
	t.Parallel()
	if releases[len(releases)-1] != lastRelease {
		t.Error("the list of releases does not end with the last one")
	}
	for _, commit := range releases {
		for path, command := range map[string]string{
			recordingOf(commit):                     "TestDataDirectoriesOfReleases -write-datadirs",
			releasedBackup{commit: commit}.path(""): "TestBackupsOfReleases -write-backups",
		} {
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%v: run %s", err, command)
			}
		}
	}
}

// TestDataDirectoriesOfReleases starts today's peer on the recording of each release, as after "stop, install and reboot".
func TestDataDirectoriesOfReleases(t *testing.T) {
	t.Parallel()
	for _, commit := range releases {
		t.Run(commit[:8], func(t *testing.T) {
			_, err := os.Stat(recordingOf(commit))
			if err != nil && !*writeDataDirs {
				t.Fatalf("%v: run this test with -write-datadirs", err)
			}
			if err != nil && !t.Run("write", func(t *testing.T) { recordDataDir(t, commit) }) {
				return
			}
			openDataDir(t, commit)
		})
	}
}

func openDataDir(t *testing.T, commit string) {
	h := newRecordedHost(t, commit, tools.peer)
	expected := h.unpack(t)
	// The recording has no images. This one arrives only if the peer takes its auto-deploy directory from the release's peer.yaml.
	images := h.path("data/images")
	if isSince(commit, interimRelease) {
		images = h.path("deploy/images")
	}
	must(t, errors.Join(os.MkdirAll(images, 0o700), os.WriteFile(filepath.Join(images, "image.tar"), []byte(read(t, tools.image)), 0o600)))
	h.boot(t)
	steps := []step{
		{"volumes", func(t *testing.T) {
			for workload, want := range expected.Files {
				h.hasFiles(t, workload, want)
			}
			h.answers(t, "the Service", h.Peers[0].Host, h.serviceIP(t, "old", "web"), "steady")
		}},
		{"objects", func(t *testing.T) { h.hasObjects(t, expected.Objects) }},
		{"settings", func(t *testing.T) { h.hasSettings(t, expected.Settings) }},
		{"memory reserve", func(t *testing.T) {
			if reserve := h.memoryReserve(t); reserve != expected.Reserve {
				t.Errorf("it was %d bytes and is %d", expected.Reserve, reserve)
			}
		}},
	}
	if isSince(commit, interimRelease) {
		steps = append(steps, step{"backups", h.backsUp})
	}
	if isSince(commit, release03) {
		steps = append(steps, step{"project", func(t *testing.T) { h.hasProject(t, expected) }})
	}
	h.takeSteps(t, append(steps, step{"token", func(t *testing.T) { h.admitsWith(t, expected.Token) }}))
}

// hasFiles reads all files of a workload, and checks that its volumes still take writes.
func (h *recordedHost) hasFiles(t *testing.T, workload, want string) {
	t.Helper()
	got := h.inWorkload(t, workload, listFiles+"\nfor d in . $(find . -maxdepth 1 -name rows); do echo >$d/new; sync $d/new; rm $d/new; done")
	if got != want || !strings.Contains(want, "  -\n") {
		t.Errorf("%s had the files\n%s\nand has\n%s", workload, want, got)
	}
}

// hasObjects accepts further fields, because a later version of Kubernetes may add defaults.
func (h *recordedHost) hasObjects(t *testing.T, collections map[string][]map[string]any) {
	for path, objects := range collections {
		now := h.list(t, path)
		for _, object := range now {
			lastingFields(object)
		}
		for _, want := range objects {
			if !slices.ContainsFunc(now, func(got map[string]any) bool { return equality.Semantic.DeepDerivative(want, got) }) {
				t.Errorf("%s lacks\n%v\nand has\n%v", path, want, now)
			}
		}
	}
	secret := must1(h.client.CoreV1().Secrets("old").Get(t.Context(), "hidden", metav1.GetOptions{}))(t)
	if password := string(secret.Data["password"]); password != "swordfish" {
		t.Errorf("the Secret has %q", password)
	}
}

// renamedSettings are today's names for those of earlier releases.
var renamedSettings = map[string]string{
	"away-limit": "restart-grace-period", "backup-keep": "backup-retention", "past-age": "history-retention", "past-size": "history-max-size",
}

func (h *recordedHost) hasSettings(t *testing.T, settings map[string]string) {
	now := settingValues(h.says(t, "set"))
	for name, want := range settings {
		if got := now[cmp.Or(renamedSettings[name], name)]; got != want {
			t.Errorf("the setting %s was %q and is %q", name, want, got)
		}
	}
}

// backsUp makes a backup for the stored key, over the records that the release's last backup has left.
func (h *recordedHost) backsUp(t *testing.T) {
	must(t, os.Mkdir(h.path("backups"), 0o700))
	h.says(t, "set", "backup-to", h.path("backups"))
	h.says(t, "backup", "create", "--wait")
	wants(t, flat(h.says(t, "backup", "check", "--key-file", h.path("key"))), "old/own local", "The backup is whole and can be restored")
}

// hasProject deploys the unchanged project again, which must change nothing.
func (h *recordedHost) hasProject(t *testing.T, expected expectation) {
	files := expected.Files["shop/db"]
	p := &project{cluster: h.cluster, name: "shop", dir: h.path("shop")}
	wants(t, flat(p.peer(t, 0, "releases -n shop")), "shop 1 ")
	if h.commit == release03 { // its projects are converted once more: the Job runs again, and every user may write to copied files
		wants(t, p.peer(t, 0, "up --yes"), "the new conversion restarts them once", "migrate (runs again)")
		sum := func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
		files = strings.NewReplacer(sum("run\n"), sum("run\nrun\n"), "site 0:0 755", "site 0:0 777", "html 0:0 644", "html 0:0 666").Replace(files)
	}
	wants(t, p.peer(t, 0, "up --yes"), "No changes")
	h.hasFiles(t, "shop/db", files)
	const claims = "/api/v1/namespaces/shop/persistentvolumeclaims"
	h.hasObjects(t, map[string][]map[string]any{claims: expected.Objects[claims]})
	wants(t, p.peer(t, 0, "down --volumes --dry-run"), "delete  persistentvolumeclaim/rows", "delete  persistentvolumeclaim/db-",
		"keep    persistentvolumeclaim/photos-")
}

// admitsWith checks that the datastore has only the hash of the token's secret, and that the token admits a host. That host never runs.
func (h *recordedHost) admitsWith(t *testing.T, token string) {
	polling.Until(t, often, soon, "no join token is stored with its secret", func(ctx context.Context) error {
		list, err := h.client.CoreV1().Secrets(metav1.NamespaceSystem).List(ctx,
			metav1.ListOptions{FieldSelector: "type=" + string(corev1.SecretTypeBootstrapToken)})
		if err == nil && slices.ContainsFunc(list.Items, func(s corev1.Secret) bool { return len(s.Data["token-secret"]) > 0 }) {
			return errNotYet
		}
		return err
	})
	joiner := pki.Joiner{
		Token: must1(pki.ParseToken(token))(t), Pending: must1(pki.Prepare(t.TempDir()))(t),
		Name: "next", Version: "test", Port: 7443, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")},
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return h.Outside.Dial(ctx, "tcp", address)
		},
	}
	must1(joiner.Join(t.Context(), []string{net.JoinHostPort(h.Peers[0].Address, lab.APIPort)}))(t)
}
