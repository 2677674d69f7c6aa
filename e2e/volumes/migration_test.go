package volumes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/internal/rules/reclaim"
	"shoal/peer/api/apitest"
	"shoal/peer/node"
	"shoal/peer/volume/controller"
	"shoal/peer/volume/migrate"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/releaseapi"
	"shoal/placement/replvol"
	"shoal/runtime/filetree"
	nodevolumes "shoal/runtime/volumes"
)

// migration is a local claim on node a that moves to node b. One directory has the volumes of both nodes. A subdirectory also stands for the
// mounted file system of a replicated volume, which would need root.
type migration struct {
	*world
	request      migrate.Request
	name, source string
	dir, digest  string
}

func (w *world) newMigration(class string) *migration { return w.newMigrationFrom("local", class) }

func (w *world) newMigrationFrom(sourceClass, class string) *migration {
	claim := w.create(newClaim(sourceClass, "a"))
	dir := apitest.Must(os.MkdirTemp("/dev/shm", "shoal-migration-"))(w) // a copy syncs its whole file system, which is slow on a busy disk
	w.Cleanup(func() { w.must(os.RemoveAll(dir)) })
	m := &migration{
		world: w, name: claim.Name, source: "pvc-" + string(claim.UID), dir: dir,
		request: migrate.Request{Claims: []adminapi.ClaimTarget{{Claim: w.namespace + "/" + claim.Name, Class: class, Node: "b"}}},
	}
	path := apitest.Must(nodevolumes.LocalAt(m.dir).Make(m.source))(w)
	w.must(os.Mkdir(filepath.Join(path, "db"), 0o700))
	w.must(os.WriteFile(filepath.Join(path, "db", "rows"), []byte(strings.Repeat("row\n", 4096)), 0o600))
	m.digest = apitest.Must(filetree.Digest(path))(w)
	local := controller.Class()
	local.Name = sourceClass
	pv := node.LocalVolume(m.source, path, "a", claim, local)
	apitest.Must(admin.CoreV1().PersistentVolumes().Create(w.Context(), pv, metav1.CreateOptions{}))(w)
	w.awaitBound(m.name)
	return m
}

// A fault runs each step of a migration. A step is a file operation, such as "send", or a write to the API, such as "POST /api/v1/…".
type fault func(step string, do func() error) error

func noFault(_ string, do func() error) error { return do() }

var (
	errInterrupted = errors.New("interrupted")
	// errRefused is the result of a write that the API has refused, as after a conflict. Such a write does not count as a step.
	errRefused = errors.New("refused")
)

// killedBefore lets no step happen from the first one that has a text.
func killedBefore(text string) fault {
	var dead atomic.Bool
	return func(step string, do func() error) error {
		if dead.Load() || strings.Contains(step, text) {
			dead.Store(true)
			return errInterrupted
		}
		return do()
	}
}

// killedAt lets no step happen from the nth.
func killedAt(n int64) fault {
	var steps atomic.Int64
	return func(_ string, do func() error) error {
		if steps.Add(1) >= n {
			return errInterrupted
		}
		err := do()
		if errors.Is(err, errRefused) {
			steps.Add(-1)
		}
		return err
	}
}

// responseLostAt reports a failure of the nth step, which has happened. The process lives on, and cleans up.
func responseLostAt(n int64) fault {
	var steps atomic.Int64
	return func(_ string, do func() error) error {
		if err := do(); err != nil || steps.Add(1) != n {
			return err
		}
		return errInterrupted
	}
}

type faultyTransport struct {
	next  http.RoundTripper
	fault fault
}

func (f faultyTransport) RoundTrip(r *http.Request) (response *http.Response, err error) {
	if r.Method == http.MethodGet || strings.Contains(r.URL.Path, "/leases") { // so that the next run need not wait for the Lease to expire
		return f.next.RoundTrip(r)
	}
	err = f.fault(r.Method+" "+r.URL.Path, func() (err error) {
		response, err = f.next.RoundTrip(r) //nolint:bodyclose // the caller does
		if err == nil && response.StatusCode >= http.StatusBadRequest {
			return errRefused
		}
		return err
	})
	switch {
	case err == nil, errors.Is(err, errRefused):
		return response, nil
	case response != nil:
		return nil, errors.Join(err, response.Body.Close())
	default:
		return nil, err
	}
}

func (f fault) client(wrappers ...transport.WrapperFunc) kubernetes.Interface {
	config := rest.CopyConfig(cluster.Server.Loopback())
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return faultyTransport{next, f} })
	config.Wrap(transport.Wrappers(wrappers...))
	return kubernetes.NewForConfigOrDie(config)
}

func (m *migration) run(request migrate.Request, f fault) error {
	files := func(_ context.Context, at migrate.Location, op filetree.Operation, in io.Reader, out io.Writer) error {
		return f(string(op), func() error {
			if op == "space" || op == "create" {
				return migrate.Prepare(nil, m.dir, at, op, out)
			}
			if volumes.Get(at.Volume) != nil {
				if _, err := nodevolumes.LocalAt(m.dir).Make(at.Volume); err != nil {
					return err
				}
			}
			return filetree.Run(op, filepath.Join(m.dir, at.Volume), in, out)
		})
	}
	return migrate.Migrator{
		Client: f.client(), Volumes: volumes, Alive: func(*replvol.Member) bool { return true }, Files: files,
		Progress: func(string) {},
	}.Run(m.Context(), request)
}

// claimCreation is the step that re-creates the claim. The old claim is gone by then.
func (m *migration) claimCreation() string {
	return "POST /api/v1/namespaces/" + m.namespace + "/persistentvolumeclaims"
}

func (m *migration) abort(f fault) error {
	return m.run(migrate.Request{Claims: m.request.Claims, Abort: true}, f)
}

func (m *migration) wantData(volume string) {
	m.Helper()
	if digest, err := filetree.Digest(filepath.Join(m.dir, volume)); err != nil || digest != m.digest {
		m.Fatalf("volume %s lacks the claim's files: %v", volume, err)
	}
}

// wantSafe checks that the source is retained, unless the claim is bound to a volume with all files.
func (m *migration) wantSafe() {
	m.Helper()
	m.wantData(m.source)
	if m.volume(m.source).Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return
	}
	claim := m.claim(m.name)
	if claim.DeletionTimestamp != nil || m.volume(claim.Spec.VolumeName).Spec.ClaimRef.UID != claim.UID {
		m.Fatalf("the source can be deleted, and the claim has no volume: %+v", claim)
	}
	m.wantData(claim.Spec.VolumeName)
}

// wantResult reclaims local volumes as their nodes do, until only the claim's volume is left.
func (m *migration) wantResult(moved bool) {
	m.Helper()
	claim := m.claim(m.name)
	if claim.Status.Phase != corev1.ClaimBound || claim.DeletionTimestamp != nil || claim.Labels["app"] != "db" || len(claim.Finalizers) != 1 ||
		moves.IsHeld(claim) || moved == (claim.Spec.VolumeName == m.source) {
		m.Fatalf("the claim should have moved: %t, and is %+v", moved, claim)
	}
	m.eventually("the other volumes are deleted", func() (left error) {
		for _, pv := range apitest.Must(admin.CoreV1().PersistentVolumes().List(m.Context(), metav1.ListOptions{}))(m).Items {
			if pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.Name != m.name {
				continue
			}
			if localvolume.Is(&pv) {
				_, _ = reclaim.Local(m.Context(), admin, &pv, false, nodevolumes.LocalAt(m.dir).Remove) // or in the next round
			}
			if pv.Name != claim.Spec.VolumeName {
				left = fmt.Errorf("%+v", pv)
			}
		}
		return left
	})
	pv := m.volume(claim.Spec.VolumeName)
	if pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete || len(pv.Labels) > 0 || pv.DeletionTimestamp != nil {
		m.Fatalf("the claim's volume has traces of the migration: %+v", pv)
	}
	m.wantData(pv.Name)
	for _, r := range volumes.All() {
		if r.Claim == m.request.Claims[0].Claim && r.Deleted == (r.Name == pv.Name) {
			m.Fatalf("the claim has volume %s, and the record of %s is %+v", pv.Name, r.Name, r)
		}
	}
	if pv.Spec.CSI != nil {
		apitest.Must(volumes.Read(m.Context(), pv.Name))(m)
	}
	m.forget()
}

// forget deletes the claim and its volume, so that the lists of later rounds stay short.
func (m *migration) forget() {
	volume := m.claim(m.name).Spec.VolumeName
	m.must(admin.CoreV1().PersistentVolumes().Delete(m.Context(), volume, metav1.DeleteOptions{}))
	m.must(admin.CoreV1().PersistentVolumeClaims(m.namespace).Delete(m.Context(), m.name, metav1.DeleteOptions{}))
	for _, r := range volumes.All() {
		m.dropRecord(r.Name)
	}
}

// finish does what the error of an interrupted migration asks for, and reports whether the claim has to be on the target.
func (m *migration) finish(abort bool) (moved bool) {
	m.Helper()
	if abort {
		switch err := m.abort(noFault); {
		case err == nil:
			return false
		case strings.Contains(err.Error(), "has no unfinished migration"):
			return m.claim(m.name).Spec.VolumeName != m.source
		default:
			m.wantError(err, "already has its new volume")
		}
	}
	m.must(m.run(m.request, noFault))
	return true
}

func TestMigrationInterruptedAtEachStep(t *testing.T) {
	for name, test := range map[string]struct {
		class string
		fault func(step int64) fault
		abort bool
	}{
		"killed and resumed":                       {"local", killedAt, false},
		"killed and aborted":                       {"local", killedAt, true},
		"to replicated, response lost and resumed": {"replicated", responseLostAt, false},
		"to replicated, killed and aborted":        {"replicated", killedAt, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "a", "b")
			for step := int64(1); ; step++ {
				m := w.newMigration(test.class)
				err := m.run(m.request, test.fault(step))
				if err == nil && step < 12 {
					t.Fatalf("the migration has only %d steps", step-1)
				} else if err == nil {
					m.wantResult(true)
					return
				}
				t.Logf("step %d: %v", step, err)
				m.wantError(err, errInterrupted.Error())
				m.wantSafe()
				m.wantResult(m.finish(test.abort))
			}
		})
	}
}

func TestMigrationRollbackInterruptedAtEachStep(t *testing.T) {
	w := newWorld(t, "a", "b")
	for step, done := int64(1), false; !done; step++ {
		m := w.newMigration("local")
		m.wantError(m.run(m.request, killedBefore(m.claimCreation())), "no data is lost")
		err := m.abort(killedAt(step))
		t.Logf("step %d: %v", step, err)
		if done = err == nil; done && step < 5 {
			t.Fatalf("the rollback has only %d steps", step-1)
		} else if !done {
			m.wantSafe()
			m.must(m.abort(noFault))
		}
		m.wantResult(false)
	}
}

func TestMigrationWithAFailedCopyLeavesTheClaim(t *testing.T) {
	for want, afterCopy := range map[string]func(rows string) error{
		"no space left": func(rows string) error {
			return errors.Join(os.Truncate(rows, 100), errors.New("no space left on device"))
		},
		"the copy differs": func(rows string) error { return os.WriteFile(rows, []byte(strings.Repeat("rot\n", 4096)), 0) },
	} {
		t.Run(want, func(t *testing.T) {
			m := newWorld(t, "a", "b").newMigration("local")
			before := m.claim(m.name).UID
			m.wantError(m.run(m.request, func(step string, do func() error) error {
				err := do()
				copies, _ := filepath.Glob(filepath.Join(m.dir, "*", "db", "rows"))
				for _, rows := range copies {
					if step == string(filetree.OpReceive) && !strings.Contains(rows, m.source) {
						err = errors.Join(err, afterCopy(rows))
					}
				}
				return err
			}), want)
			if m.claim(m.name).UID != before {
				t.Error("the claim was re-created")
			}
			m.wantResult(false)
		})
	}
}

// interruptedBeforeTheSwitch returns a migration with a verified copy, whose claim a pod with a nodeName can still use.
func interruptedBeforeTheSwitch(t *testing.T) *migration {
	m := newWorld(t, "a", "b").newMigration("local")
	m.wantError(m.run(m.request, killedBefore("PUT /api/v1/namespaces/"+m.namespace+"/persistentvolumeclaims/")), "no data is lost")
	return m
}

func TestMigrationDiscardsAnOutdatedCopy(t *testing.T) {
	m := interruptedBeforeTheSwitch(t)
	m.must(os.WriteFile(filepath.Join(m.dir, m.source, "db", "new"), []byte("a pod has run meanwhile"), 0o600))
	m.digest = apitest.Must(filetree.Digest(filepath.Join(m.dir, m.source)))(t)
	m.wantError(m.run(m.request, noFault), "was rolled back")
	m.wantResult(false)
}

func TestMigrationKeepsTheSourceIfEitherCommandAsks(t *testing.T) {
	for _, first := range []bool{true, false} {
		t.Run(fmt.Sprint("first ", first), func(t *testing.T) {
			m := newWorld(t, "a", "b").newMigration("local")
			m.request.KeepSource = first
			m.wantError(m.run(m.request, killedBefore(m.claimCreation())), "no data is lost")
			m.request.KeepSource = !first
			m.must(m.run(m.request, noFault))
			if policy := m.volume(m.source).Spec.PersistentVolumeReclaimPolicy; policy != corev1.PersistentVolumeReclaimRetain {
				t.Errorf("the source has the policy %s", policy)
			}
		})
	}
}

// setPod creates or updates a pod with the claim on node a.
func (m *migration) setPod(name string, phase corev1.PodPhase) {
	cluster.Account(m.T, m.namespace)
	pods := admin.CoreV1().Pods(m.namespace)
	pod, err := pods.Get(m.Context(), name, metav1.GetOptions{})
	if err != nil {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: m.name}}
		pod = apitest.Must(pods.Create(m.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
			NodeName: "a", RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: "db"}},
			Volumes: []corev1.Volume{{Name: "data", VolumeSource: source}},
		}}, metav1.CreateOptions{}))(m)
	}
	pod.Status.Phase = phase
	apitest.Must(pods.UpdateStatus(m.Context(), pod, metav1.UpdateOptions{}))(m)
}

func TestMigrationWaitsOnlyForUnfinishedPods(t *testing.T) {
	m := newWorld(t, "a", "b").newMigration("local")
	m.setPod("db-run-1", corev1.PodFailed)
	m.setPod("db-run-2", corev1.PodPending)
	m.wantError(m.run(m.request, noFault), "pod db-run-2 uses the claim")
	m.setPod("db-run-2", corev1.PodSucceeded)
	m.must(m.run(m.request, noFault))
	if pods := apitest.Must(admin.CoreV1().Pods(m.namespace).List(t.Context(), metav1.ListOptions{}))(t).Items; len(pods) != 2 {
		t.Errorf("%d of 2 finished pods are left", len(pods))
	}
	m.wantResult(true)
}

func TestMigrationDoesNotSwitchUnderARunningPod(t *testing.T) {
	m := interruptedBeforeTheSwitch(t)
	before := m.claim(m.name).UID
	m.setPod("db", corev1.PodRunning)
	m.wantError(m.run(m.request, noFault), "pod db uses the claim")
	if m.claim(m.name).UID != before {
		t.Error("the claim was re-created")
	}
	m.wantResult(false)
}

func TestMigrationFromACordonedNodeIgnoresWaitingPods(t *testing.T) {
	m := newWorld(t, "a", "b").newMigration("local")
	m.setPod("db", corev1.PodRunning)
	check := m.request
	check.InUse = true
	m.wantError(m.run(check, noFault), "a claim that pods use cannot be migrated")
	check.DryRun = true
	m.must(m.run(check, noFault))

	pods := admin.CoreV1().Pods(m.namespace)
	running := apitest.Must(pods.Get(t.Context(), "db", metav1.GetOptions{}))(t)
	successor := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "successor"}, Spec: running.Spec}
	successor.Spec.NodeName = ""
	apitest.Must(pods.Create(t.Context(), successor, metav1.CreateOptions{}))(t)
	m.setPod("db", corev1.PodSucceeded)
	m.wantError(m.run(m.request, noFault), "pod successor uses the claim")
	cordon := []byte(`{"spec":{"unschedulable":true}}`)
	apitest.Must(admin.CoreV1().Nodes().Patch(t.Context(), "a", types.MergePatchType, cordon, metav1.PatchOptions{}))(t)

	m.wantError(m.run(m.request, killedBefore(m.claimCreation())), "no data is lost")
	m.must(m.run(m.request, noFault))
	if got := localvolume.Predecessors(m.volume(m.claim(m.name).Spec.VolumeName)); !slices.Equal(got, []string{m.source}) {
		t.Errorf("the volume was migrated from %q, want %s", got, m.source)
	}
	m.wantResult(true)
}

// Version 0.5 wrote no set and held no claim, and its peer may still be at work.
func TestMigrationOfTheLastReleaseIsLeftToItsUser(t *testing.T) {
	m := newWorld(t, "a", "b").newMigration("local")
	m.wantError(m.run(m.request, killedBefore(m.claimCreation())), "no data is lost")
	target := m.unfinished()[0]
	var journal map[string]any
	m.must(json.Unmarshal([]byte(target.Annotations[localvolume.MigrationLabel]), &journal))
	maps.DeleteFunc(journal, func(key string, _ any) bool { return key == "set" || key == "setSize" || key == "since" })
	target.Annotations[localvolume.MigrationLabel] = string(apitest.Must(json.Marshal(journal))(t))
	target.ResourceVersion = ""
	apitest.Must(admin.CoreV1().PersistentVolumes().Update(t.Context(), &target, metav1.UpdateOptions{}))(t)

	m.must(migrate.Migrator{Client: killedAt(1).client(), Progress: func(string) {}}.Resume(t.Context(), m.namespace))
	m.must(m.run(m.request, noFault))
	m.wantResult(true)
}

func TestRestoredMigrationKeepsItsTarget(t *testing.T) {
	m := newWorld(t, "a", "b").newMigration("local")
	m.wantError(m.run(m.request, killedBefore(string(filetree.OpDigest))), "no data is lost")
	var restored corev1.PersistentVolume
	m.must(restored.Unmarshal(moves.Restored(apitest.Must(m.unfinished()[0].Marshal())(t))))
	restored.ResourceVersion = ""
	apitest.Must(admin.CoreV1().PersistentVolumes().Update(t.Context(), &restored, metav1.UpdateOptions{}))(t)

	m.must(migrate.Migrator{Client: admin, Progress: func(string) {}}.Resume(t.Context(), m.namespace))
	if len(m.unfinished()) != 1 || moves.IsHeld(m.claim(m.name)) {
		t.Error("the target was discarded, or the claim is still held")
	}
	m.must(m.abort(noFault))
	if policy := m.volume(restored.Name).Spec.PersistentVolumeReclaimPolicy; policy != corev1.PersistentVolumeReclaimRetain {
		t.Errorf("after the rollback the target has the policy %s", policy)
	}
	giveUp := []byte(`{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	apitest.Must(admin.CoreV1().PersistentVolumes().Patch(t.Context(), restored.Name, types.MergePatchType, giveUp, metav1.PatchOptions{}))(t)
	m.wantResult(false)
}

// unfinished returns the targets of the namespace's migrations.
func (w *world) unfinished() []corev1.PersistentVolume {
	list := apitest.Must(admin.CoreV1().PersistentVolumes().List(w.Context(), metav1.ListOptions{LabelSelector: localvolume.MigrationLabel}))(w)
	return slices.DeleteFunc(list.Items, func(pv corev1.PersistentVolume) bool { return pv.Spec.ClaimRef.Namespace != w.namespace })
}

func TestMigrationKeepsTheFieldManagers(t *testing.T) {
	w := newWorld(t, "a", "b")
	for _, abort := range []bool{false, true} {
		m := w.newMigration("local")
		applied := applycorev1.PersistentVolumeClaim(m.name, m.namespace).WithLabels(map[string]string{"app": "db"})
		options := metav1.ApplyOptions{FieldManager: releaseapi.FieldManager}
		apitest.Must(admin.CoreV1().PersistentVolumeClaims(m.namespace).Apply(t.Context(), applied, options))(t)
		m.wantError(m.run(m.request, killedBefore(m.claimCreation())), "no data is lost")
		moved := m.finish(abort)
		managers := m.claim(m.name).ManagedFields
		if !slices.ContainsFunc(managers, func(entry metav1.ManagedFieldsEntry) bool { return entry.Manager == releaseapi.FieldManager }) {
			t.Errorf("aborted: %t: the claim has left its release: %+v", abort, managers)
		}
		m.wantResult(moved)
	}
}

func TestMigrationToLocalKeepsTheClaimsOfAPodTogether(t *testing.T) {
	w := newWorld(t, "a", "b")
	request := migrate.Request{DryRun: true, InUse: true}
	var names []string
	for _, holders := range [][]string{{"a", "b"}, {"b", "a"}, {"a", "b"}} {
		v := w.provision(newClaim("replicated", "a"))
		v.await("a:sync b:sync")
		v.reportInSync(holders...)
		names = append(names, v.name)
		request.Claims = append(request.Claims, adminapi.ClaimTarget{Claim: w.namespace + "/" + v.name, Class: "local"})
	}
	w.createUser("db", "b", names[:2]...)
	dir := t.TempDir()
	var targets []string
	w.must(migrate.Migrator{
		Client: admin, Volumes: volumes, Alive: func(*replvol.Member) bool { return true },
		Files: func(_ context.Context, at migrate.Location, op filetree.Operation, _ io.Reader, out io.Writer) error {
			return migrate.Prepare(nil, dir, at, op, out)
		},
		Progress: func(line string) { targets = append(targets, line[strings.LastIndex(line, " ")+1:]) },
	}.Run(t.Context(), request))
	if got := strings.Join(targets, " "); got != "b. b. a." {
		t.Errorf("the claims move to %s, want the pod's node for the first two, and its own for the third", got)
	}
}
