package volumes

import (
	"context"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/longhorn"
	"shoal/mesh/membership"
	"shoal/peer/admin/configure"
	"shoal/peer/api/apitest"
)

type noMembers struct{}

func (noMembers) Members() []membership.Member { return nil }

// noBackups stands for the backups, whose settings these tests leave alone.
type noBackups struct{ configure.Backups }

// setClasses runs `peer set storage-classes`, and returns its output.
func setClasses(ctx context.Context, value string) (out string, err error) {
	settings := configure.Service{Records: book, Members: noMembers{}, Backups: noBackups{}, Serving: func() (*configure.Serving, error) {
		return &configure.Serving{Client: admin}, nil
	}}
	err = settings.Set(ctx, "storage-classes", value, func(line string) { out += line + "\n" })
	return out, err
}

func (w *world) adopt(value string, want ...string) {
	w.Helper()
	w.Cleanup(func() { apitest.Must(setClasses(context.WithoutCancel(w.Context()), "off"))(w) })
	out := apitest.Must(setClasses(w.Context(), value))(w)
	for _, part := range want {
		if !strings.Contains(out, part) {
			w.Fatalf("no %q in:\n%s", part, out)
		}
	}
}

// createClass creates a class for the duration of the test.
func (w *world) createClass(class *storagev1.StorageClass) error {
	classes := admin.StorageV1().StorageClasses()
	w.Cleanup(func() { _ = classes.Delete(context.WithoutCancel(w.Context()), class.Name, metav1.DeleteOptions{}) }) // it may be gone
	_, err := classes.Create(w.Context(), class, metav1.CreateOptions{})
	return err
}

// longhornClass binds immediately, as Longhorn's classes do.
func longhornClass(name, replicas string) *storagev1.StorageClass {
	return &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: longhorn.Provisioner,
		Parameters: map[string]string{"numberOfReplicas": replicas, "staleReplicaTimeout": "30", "fromBackup": ""},
	}
}

func unscheduledClaim(class string) *corev1.PersistentVolumeClaim {
	claim := newClaim(class, "")
	claim.Annotations = nil
	return claim
}

func (v replicated) wantReplicas(want int) {
	v.Helper()
	if r := v.record(); r.Want != want || len(r.Members) != want {
		v.Fatalf("want %d replicas: %+v", want, r)
	}
}

func TestLonghornsClassHasThreeReplicas(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.adopt("longhorn", "longhorn now get replicated volumes (replicas: 3)")
	w.provision(newClaim("longhorn", "a")).wantReplicas(3)
}

func TestLonghornManifestsProvisionOnlyWhileAdopted(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.must(w.createClass(longhornClass("longhorn", "2")))
	w.must(w.createClass(longhornClass("five", "5")))
	early := w.create(unscheduledClaim("longhorn")).Name
	staysPending := func(name string) {
		t.Helper()
		w.eventually("the binder hands the claim to Longhorn", func() error {
			if claim := w.claim(name); !strings.Contains(fmt.Sprint(claim.Annotations), longhorn.Provisioner) {
				return fmt.Errorf("%v", claim.Annotations)
			}
			return nil
		})
		w.provision(newClaim("replicated", "a")) // the controller has made a pass since
		if volumes.Get("pvc-"+string(w.claim(name).UID)) != nil {
			t.Fatal("the controller has taken a claim from Longhorn")
		}
	}
	staysPending(early)

	_, err := setClasses(t.Context(), "five")
	w.wantError(err, "list longhorn instead")
	w.adopt("longhorn", "(replicas: 2)", `"staleReplicaTimeout" has no effect`, "claims of the class five get no volumes")
	replicated{w, early, w.awaitBound(early).Spec.VolumeName}.wantReplicas(2)
	w.wantError(w.createClass(longhornClass("four", "4")), "numberOfReplicas is 1, 2 or 3")

	// Parameters are immutable, so a change re-creates the class: https://github.com/longhorn/longhorn/issues/440
	classes, changed := admin.StorageV1().StorageClasses(), longhornClass("longhorn", "1")
	w.must(classes.Delete(t.Context(), "longhorn", metav1.DeleteOptions{}))
	w.must(w.createClass(changed))
	stored := apitest.Must(classes.Update(t.Context(), changed, metav1.UpdateOptions{}))(w)
	if stored.Provisioner != changed.Provisioner || fmt.Sprint(stored.Parameters) != fmt.Sprint(changed.Parameters) {
		t.Errorf("the class differs from its manifest: %+v", stored)
	}
	w.awaitClass(stored)
	w.provision(unscheduledClaim("longhorn")).wantReplicas(1)

	w.adopt("off", "longhorn provisions no more volumes")
	w.awaitClass(apitest.Must(classes.Get(t.Context(), "longhorn", metav1.GetOptions{}))(w))
	staysPending(w.create(unscheduledClaim("longhorn")).Name)
}

// awaitClass waits until the controller's informer has a version of a class.
func (w *world) awaitClass(class *storagev1.StorageClass) {
	w.eventually("the informer has the class", func() error {
		cached, err := watched.Storage().V1().StorageClasses().Lister().Get(class.Name)
		if err == nil && cached.ResourceVersion != class.ResourceVersion {
			err = fmt.Errorf("it has the version %s", cached.ResourceVersion)
		}
		return err
	})
}

func TestInstalledLonghornIsNotAdopted(t *testing.T) {
	w, drivers := newWorld(t), admin.StorageV1().CSIDrivers()
	driver := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: longhorn.Provisioner}}
	apitest.Must(drivers.Create(t.Context(), driver, metav1.CreateOptions{}))(w)
	w.adopt("longhorn", "warning: the classes of Longhorn are not adopted", "longhorn now get replicated volumes")
	w.adopt("off")
	w.must(w.createClass(longhornClass("longhorn", "5")))
	_, err := setClasses(t.Context(), "longhorn")
	w.wantError(err, "uninstall Longhorn first")
	w.must(drivers.Delete(t.Context(), driver.Name, metav1.DeleteOptions{})) // fails if the setting has deleted it
}

func TestLonghornClassOfTheLastReleaseStaysLocal(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.must(w.createClass(&storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "longhorn", Labels: map[string]string{"shoal.io/adopted": "true"}}, Provisioner: localvolume.Provisioner,
		VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
	}))
	m := w.newMigrationFrom("longhorn", "longhorn")
	w.adopt("local-path,longhorn", "warning: The StorageClass longhorn provisions local volumes, which are not replicated")
	class := apitest.Must(admin.StorageV1().StorageClasses().Get(t.Context(), "longhorn", metav1.GetOptions{}))(w)
	if class.Provisioner != localvolume.Provisioner {
		t.Errorf("the class has changed: %+v", class)
	}

	// As the manual replicates its volumes.
	w.must(admin.StorageV1().StorageClasses().Delete(t.Context(), "longhorn", metav1.DeleteOptions{}))
	w.adopt("local-path,longhorn", "longhorn now get replicated volumes")
	m.request.Claims[0].Node = ""
	w.must(m.run(m.request, noFault))
	if r := volumes.Get(w.claim(m.name).Spec.VolumeName); r == nil || r.Want != 3 {
		t.Errorf("the claim's volume is %+v", r)
	}
	m.wantResult(true)
}
