package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/localvolume"
	"shoal/internal/testkit/polling"
	"shoal/peer/volume/migrate"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/containerd"
	"shoal/runtime/filetree"
)

// migrating is a cluster with one claim, which every step moves.
type migrating struct{ *cluster }

const movedNamespace, movedClaim = "moved", "moved/data"

func TestVolumeMigration(t *testing.T) {
	t.Parallel()
	m := migrating{openCluster(t, 2)}
	m.says(t, "set", "keep-deleted", "off") // the steps check that a migration leaves nothing behind
	m.takeSteps(t, []step{
		{"bad requests are refused", m.refusals},
		{"a local claim moves to another node", m.toNode},
		{"an interruption before any write is resumed or rolled back", m.interruptions},
		{"a damaged copy and a changed source are noticed", m.verification},
		{"a migration to replicated survives the death of its peer", m.toReplicated},
		{"an administrator's kubeconfig is enough for the volume's commands", m.throughAPI},
		{"a replicated claim becomes local", m.toLocal},
	})
}

// inspection lists all that a migration has to keep.
const inspection = `cd /data; find . | sort | while read f; do stat -c '%N %u:%g %a %Y' "$f"; done; stat -c '%h %s' db/table sparse; md5sum db/*`

func (m migrating) migrate(more ...string) []string {
	return append([]string{"volume", "migrate", movedClaim}, more...)
}

// podSees starts a pod, which must find the files that the first step wrote. It returns the pod's node.
func (m migrating) podSees(t *testing.T) string {
	t.Helper()
	m.apply(t, movedNamespace, holder("data", ""))
	if got, want := m.in(t, movedNamespace, "data", inspection), read(t, filepath.Join(m.Dir, "inspected")); got != want {
		t.Errorf("the pod finds\n%s\ninstead of\n%s", got, want)
	}
	defer m.kubectl(t, "-n", movedNamespace, "delete", "pod", "data")
	return m.kubectl(t, "-n", movedNamespace, "get", "pod", "data", "-o", "jsonpath={.spec.nodeName}")
}

// settled waits until nothing of a migration is left, and returns the claim's volume.
func (m migrating) settled(t *testing.T) (pv corev1.PersistentVolume) {
	t.Helper()
	polling.Until(t, often, soon, "the claim has the only volume", func(ctx context.Context) error {
		claim, err := m.client.CoreV1().PersistentVolumeClaims(movedNamespace).Get(ctx, "data", metav1.GetOptions{})
		if err != nil {
			return err
		}
		list, err := m.client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
		if err != nil || len(list.Items) != 1 {
			return fmt.Errorf("%v: %s", err, m.kubectl(t, "get", "pv"))
		}
		dirs, _ := filepath.Glob(filepath.Join(m.Dir, "peer-*", "volumes", "pvc-*"))
		if pv = list.Items[0]; claim.Status.Phase != corev1.ClaimBound || claim.Labels["app"] != "db" || len(claim.Finalizers) > 1 ||
			pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete || len(pv.Labels) > 0 ||
			slices.ContainsFunc(dirs, func(dir string) bool { return filepath.Base(dir) != pv.Name }) {
			return fmt.Errorf("%+v\n%+v\n%v", claim, pv, dirs)
		}
		return nil
	})
	return pv
}

func (m migrating) refusals(t *testing.T) {
	m.kubectl(t, "create", "namespace", movedNamespace)
	m.apply(t, movedNamespace, replicatedClaim("data", "local", "64Mi", "")+holder("data", "nodeSelector: {kubernetes.io/hostname: peer-1}"))
	m.kubectl(t, "-n", movedNamespace, "label", "pvc", "data", "app=db")
	m.in(t, movedNamespace, "data", `cd /data; mkdir db empty; head -c 70000000 /dev/urandom >db/table; ln db/table link; ln -s db/table symlink
mkfifo pipe; dd if=/dev/zero of=sparse bs=1 count=1 seek=100000000; chown -R 999:998 db .; chmod 700 db; chmod 2770 .`)
	m.fails(t, m.migrate("--node", "peer-2", "--yes"), "pod data uses the claim")
	m.kubectl(t, "-n", movedNamespace, "delete", "pod", "data")
	for cause, args := range map[string][]string{
		"already in storage class local on peer-1": {}, `"peer-9" not found`: {"--node", "peer-9"}, `"fast" not found`: {"--class", "fast"},
		"choose a larger one with --size": {"--class", "replicated"}, "free space": {"--class", "replicated", "--size", "7Ti"},
		"is not a size": {"--class", "replicated", "--size", "big"}, "no unfinished migration": {"--abort"},
	} {
		m.fails(t, m.migrate(append(args, "--yes")...), cause)
	}
	m.fails(t, []string{"volume", "migrate", "data"}, "NAMESPACE/CLAIM")
	m.apply(t, movedNamespace, holder("data", ""))
	must(t, os.WriteFile(filepath.Join(m.Dir, "inspected"), []byte(m.in(t, movedNamespace, "data", "echo row >/data/link; "+inspection)), 0o600))
	m.kubectl(t, "-n", movedNamespace, "delete", "pod", "data")
}

func (m migrating) toNode(t *testing.T) {
	before := m.settled(t)
	wants(t, m.says(t, m.migrate("--node", "peer-2")...), "from class local on peer-1 to class local on peer-2", "Nothing was changed")
	if m.settled(t).Name != before.Name {
		t.Error("a dry run has moved the claim")
	}
	wants(t, m.says(t, m.migrate("--node", "peer-2", "--keep-source", "--yes")...), "is retained", "is migrated")
	wants(t, read(t, filepath.Join(before.Spec.Local.Path, "link")), "row")
	m.kubectl(t, "patch", "pv", before.Name, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	m.settled(t)
	if m.podSees(t) != "peer-2" {
		t.Error("the pod does not follow its claim")
	}
}

// failingAfter is a client that dies before a write.
type failingAfter struct {
	next   http.RoundTripper
	writes *int
}

func (f failingAfter) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.Contains(r.URL.Path, "/leases") { // so that the next command need not wait for the Lease to expire
		return f.next.RoundTrip(r)
	}
	if r.Method != http.MethodGet {
		*f.writes--
	}
	if *f.writes < 0 {
		return nil, errors.New("interrupted")
	}
	return f.next.RoundTrip(r)
}

// migrator runs the peer's migration code in the test, where it can be interrupted at an exact step. The request moves the claim to the other node.
func (m migrating) migrator(t *testing.T, writes int, progress func(string)) (migrate.Migrator, migrate.Request) {
	config, err := m.Config(0)
	must(t, err)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return failingAfter{next, &writes} })
	client, err := kubernetes.NewForConfig(config)
	must(t, err)
	request := migrate.Request{Claims: []adminapi.ClaimTarget{{Claim: movedClaim, Node: "peer-1"}}}
	if strings.HasPrefix(m.settled(t).Spec.Local.Path, m.Peers[0].Dir) {
		request.Claims[0].Node = "peer-2"
	}
	files := func(_ context.Context, at migrate.Location, op filetree.Operation, in io.Reader, out io.Writer) error {
		dir := filepath.Join(m.named(t, at.Node).Dir, "volumes")
		switch {
		case writes < 0:
			return errors.New("interrupted")
		case op == "space" || op == "create":
			return migrate.Prepare(nil, dir, at, op, out)
		default:
			return filetree.Run(op, filepath.Join(dir, at.Volume), in, out)
		}
	}
	return migrate.Migrator{Client: client, Files: files, Progress: progress}, request
}

func (m migrating) interruptions(t *testing.T) {
	want, err := filetree.Digest(m.settled(t).Spec.Local.Path)
	must(t, err)
	for _, abort := range []bool{true, false} {
		for writes := 1; ; writes++ {
			before := m.settled(t).Name
			migrator, request := m.migrator(t, writes, func(string) {})
			if err := migrator.Run(t.Context(), request); err == nil && writes < 8 {
				t.Fatalf("the migration needs only %d writes", writes)
			} else if err == nil {
				break
			}
			rolledBack := false
			if abort {
				_, err := m.Peers[1].Command(t.Context(), m.migrate("--abort")...)
				if rolledBack = err == nil; !rolledBack && strings.Contains(err.Error(), "no unfinished migration") { // the meta leader came first
					rolledBack = m.settled(t).Name == before
				} else if !rolledBack && !strings.Contains(err.Error(), "already has its new volume") {
					t.Fatalf("rolling back after %d writes: %v", writes, err)
				}
			}
			if !rolledBack {
				wants(t, m.says(t, m.migrate("--node", request.Claims[0].Node, "--yes")...), "is migrated")
			}
			pv := m.settled(t)
			if got, err := filetree.Digest(pv.Spec.Local.Path); err != nil || got != want || (pv.Name == before) != rolledBack {
				t.Fatalf("after %d writes, rolled back %t: volume %s, before %s, files intact %t, %v",
					writes, rolledBack, pv.Name, before, got == want, err)
			}
		}
	}
	m.podSees(t)
}

func (m migrating) verification(t *testing.T) {
	source := m.settled(t)
	for step, cause := range map[string]string{"Verifying": "the copy differs", "The copy is verified": "was rolled back"} {
		migrator, request := m.migrator(t, 1000, func(line string) {
			files, _ := filepath.Glob(filepath.Join(m.Dir, "peer-*", "volumes", "pvc-*", "link"))
			for _, file := range files {
				switch isSource := strings.Contains(file, source.Name); {
				case !strings.HasPrefix(line, step):
				case step == "Verifying" && !isSource:
					must(t, os.WriteFile(file, []byte("rot\n"), 0))
				case step != "Verifying" && isSource:
					must(t, os.Chtimes(file, time.Now(), time.Time{})) // a pod has touched the source
				}
			}
		})
		if err := migrator.Run(t.Context(), request); err == nil || !strings.Contains(err.Error(), cause) || m.settled(t).Name != source.Name {
			t.Errorf("a change at the step %q: %v", step, err)
		}
	}
}

func (m migrating) toReplicated(t *testing.T) {
	m.kubectl(t, "-n", movedNamespace, "create", "secret", "generic", "key", "--from-literal=passphrase=first")
	m.apply(t, movedNamespace, encryptedClass)
	args, victim := m.migrate("--class", "encrypted", "--node", "peer-2", "--size", "96Mi", "--yes"), m.Peers[1]
	ended := make(chan error, 1)
	go func() { _, err := victim.Command(t.Context(), args...); ended <- err }()
	polling.Until(t, 5*time.Millisecond, soon, "the target is mounted", func(context.Context) error {
		mounts := read(t, fmt.Sprintf("/proc/%d/mountinfo", victim.Pid()))
		if !strings.Contains(mounts, filepath.Join(containerd.StateDir(victim.Dir), "migrations")) && len(ended) == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	must(t, victim.KillProcess())
	interrupted := <-ended
	m.back(t, victim)
	t.Logf("the first attempt: %v", interrupted)
	if interrupted != nil {
		polling.Until(t, time.Second, 3*soon, "the cluster has ended the migration", func(context.Context) error {
			if left := m.kubectl(t, "get", "pv", "-l", localvolume.MigrationLabel, "-o", "name"); left != "" {
				return errors.New(left)
			}
			return nil
		})
		wants(t, m.says(t, args...), "is migrated")
	}
	wants(t, m.settled(t).Spec.StorageClassName, "encrypted")
	m.podSees(t)
	m.unused(t, movedClaim)
}

// asAdministrator makes a command use the API instead of the admin socket, as the client does.
func (m migrating) asAdministrator(args ...string) []string {
	return append(args, "--kubeconfig", filepath.Join(m.Peers[0].Dir, "kubeconfig"))
}

func (m migrating) throughAPI(t *testing.T) {
	editor := filepath.Join(m.Dir, "editor.conf")
	m.says(t, "kubeconfig", "--user", "editor", "-o", editor)
	m.kubectl(t, "-n", movedNamespace, "create", "rolebinding", "editor", "--clusterrole", "edit", "--user", "editor")
	passphrase := filepath.Join(m.Dir, "passphrase")
	must(t, os.WriteFile(passphrase, []byte("second"), 0o600))
	m.apply(t, movedNamespace, holder("data", ""))
	m.in(t, movedNamespace, "data", "true")
	for want, args := range map[string][]string{
		"0 lost":                 {"volume", "scrub", movedClaim},
		"Changed the passphrase": {"volume", "passphrase", movedClaim, "--passphrase-file", passphrase},
		"Pod moved/data":         {"explain-placement", movedClaim},
	} {
		m.fails(t, slices.Concat(args, []string{"--kubeconfig", editor}), "needs an administrator's kubeconfig")
		wants(t, m.says(t, m.asAdministrator(args...)...), want)
	}
	m.fails(t, m.asAdministrator("volume", "delete", m.settled(t).Spec.CSI.VolumeHandle), "still refers to")
	m.stop(t, movedNamespace, "data")
}

func (m migrating) toLocal(t *testing.T) {
	toLocal := m.asAdministrator(m.migrate("--class", "local", "--node", "peer-2", "--yes")...)
	wants(t, m.says(t, toLocal...), "is migrated", "Set storageClassName: local")
	m.settled(t)
	if m.podSees(t) != "peer-2" {
		t.Error("the pod does not follow its claim")
	}
	m.nothingIsLeft(t)
}
