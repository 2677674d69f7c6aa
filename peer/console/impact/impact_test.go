package impact

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
)

// Each line is an object: API version, kind, name, owners and the rest of its manifest. An object's UID is its name.
const shop = `
v1 | Namespace | shop
v1 | Node | n1
apiextensions.k8s.io/v1 | CustomResourceDefinition | databases.example.com
example.com/v1 | Database | shop/pg
v1 | Secret | shop/password
v1 | ConfigMap | other/settings
v1 | ConfigMap | shop/shared | pg web
apps/v1 | Deployment | shop/web | | spec: {replicas: 2, template: {a: 1}}
apps/v1 | ReplicaSet | shop/web-1 | web
v1 | Pod | shop/web-1-a | web-1 | spec: {nodeName: n1, volumes: [{name: cache, emptyDir: {}}]}
v1 | Pod | shop/web-1-b | web-1 | spec: {nodeName: n2}
v1 | Pod | other/bare
v1 | PersistentVolumeClaim | shop/pg-1 | pg | spec: {volumeName: local, resources: {requests: {storage: 1Gi}}}
v1 | PersistentVolumeClaim | other/kept | | spec: {volumeName: retained}
v1 | PersistentVolumeClaim | other/pending
apps/v1 | StatefulSet | db/db | | spec: {replicas: 2, volumeClaimTemplates: [{metadata: {name: data}}], POLICY}
v1 | PersistentVolumeClaim | db/data-db-0 | | spec: {volumeName: hidden}
v1 | PersistentVolumeClaim | db/data-db-1 | | spec: {volumeName: hidden}
v1 | PersistentVolumeClaim | db/data-db-other-1 | | spec: {volumeName: hidden}
v1 | PersistentVolume | local | | spec: {persistentVolumeReclaimPolicy: Delete, claimRef: {namespace: shop, name: pg-1}, AFFINITY}
v1 | PersistentVolume | retained | | spec: {persistentVolumeReclaimPolicy: Retain}, status: {phase: Released}`

var abbreviations = strings.NewReplacer(
	"POLICY", "persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}",
	"AFFINITY", "nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}")

func manifest(t *testing.T, line string) *unstructured.Unstructured {
	t.Helper()
	fields := strings.Split(abbreviations.Replace(line)+"||", "|")
	u := &unstructured.Unstructured{Object: map[string]any{}}
	if err := utilyaml.Unmarshal([]byte("{"+fields[4]+"}"), &u.Object); err != nil {
		t.Fatal(err)
	}
	u.SetAPIVersion(strings.TrimSpace(fields[0]))
	u.SetKind(strings.TrimSpace(fields[1]))
	u.SetName(strings.TrimSpace(fields[2]))
	if namespace, name, found := strings.Cut(u.GetName(), "/"); found {
		u.SetNamespace(namespace)
		u.SetName(name)
	}
	u.SetUID(types.UID(u.GetName()))
	for owner := range strings.FieldsSeq(fields[3]) {
		u.SetOwnerReferences(append(u.GetOwnerReferences(), metav1.OwnerReference{UID: types.UID(owner), Controller: new(true)}))
	}
	return u
}

func parse(t *testing.T, lines string) (objects []Object, manifests map[string]*unstructured.Unstructured) {
	manifests = map[string]*unstructured.Unstructured{"gone": manifest(t, "v1 | Pod | gone")}
	for line := range strings.SplitSeq(strings.TrimSpace(lines), "\n") {
		u := manifest(t, line)
		resource, _ := meta.UnsafeGuessKindToResource(u.GroupVersionKind())
		o := Object{u, u.GetKind(), resource.GroupResource()}
		if typed := map[string]metav1.Object{
			"Pod": &corev1.Pod{}, "PersistentVolumeClaim": &corev1.PersistentVolumeClaim{}, "PersistentVolume": &corev1.PersistentVolume{},
			"StatefulSet": &appsv1.StatefulSet{},
		}[o.Kind]; typed != nil {
			if err := runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, typed); err != nil {
				t.Fatal(err)
			}
			o.Object = typed
		}
		objects, manifests[nameOf(u)] = append(objects, o), u
	}
	return objects, manifests
}

func TestLosses(t *testing.T) {
	objects, manifests := parse(t, shop)
	const cache, files = "Pod shop/web-1-a: the files in emptyDir cache", "PersistentVolumeClaim shop/pg-1 (1Gi): its volume and all its files"
	for _, test := range []struct {
		name, update string // no update: the object is deleted
		lost         []string
		objects      string
		confirm      bool
	}{
		{"shop", "", []string{"Secret shop/password", files, cache},
			"ConfigMap:1 Database:1 Deployment:1 PersistentVolumeClaim:1 Pod:2 ReplicaSet:1 Secret:1", true},
		{"databases.example.com", "", []string{files, "every object of databases.example.com"}, "Database:1 PersistentVolumeClaim:1", true},
		{"shop/pg", "", []string{files}, "PersistentVolumeClaim:1", true}, // shared has a second owner
		{"shop/web", "", []string{cache}, "Pod:2 ReplicaSet:1", true},
		{"shop/web-1-a", "", []string{cache}, "", true},
		{"shop/web-1-b", "", nil, "", false},
		{"other/bare", "", nil, "", true},
		{"other/kept", "", nil, "", true},
		{"other/pending", "", nil, "", true},
		{"local", "", []string{"PersistentVolume local"}, "", true},
		{"n1", "", []string{"shop/pg-1 (0): its files are only on n1", cache}, "Pod:1", true},
		{"db/db", "", []string{"db/data-db-0 (0): all its files, unless", "db/data-db-1"}, "PersistentVolumeClaim:2", true},
		{"gone", "", nil, "", true},
		{"db/db", "spec: {replicas: 1, POLICY}", []string{"db/data-db-1"}, "", true},
		{"db/db", "spec: {}", []string{"db/data-db-0", "db/data-db-1"}, "", true}, // a Scale
		{"db/db", "spec: {replicas: 2, ordinals: {start: 1}, POLICY}", []string{"db/data-db-0"}, "", true},
		{"db/db", "spec: {replicas: 1, persistentVolumeClaimRetentionPolicy: {whenScaled: Retain}}", nil, "", false},
		{"db/db", "spec: {replicas: 3, POLICY}", nil, "", false},
		{"retained", "spec: {persistentVolumeReclaimPolicy: Delete}", []string{"PersistentVolume retained"}, "", true},
		{"shop/web", "spec: {replicas: 2, template: {a: 2}}", []string{cache + ", when the pod is replaced"}, "", false},
		{"shop/web", "spec: {replicas: 1, template: {a: 1}}", []string{cache + ", if this pod is removed"}, "", false},
		{"shop/web", "spec: {replicas: 3, template: {a: 1}}", nil, "", false},
		{"shop", "spec: {}", nil, "", false},
	} {
		var after *unstructured.Unstructured
		if test.update != "" {
			after = manifest(t, "||||"+test.update)
		}
		got := Of(objects, manifests[test.name], after, 0)
		ok := len(got.Items) == len(test.lost) && got.Confirm == test.confirm && fmt.Sprint(got.Objects) == "map["+test.objects+"]"
		for i := 0; ok && i < len(test.lost); i++ {
			ok = strings.Contains(got.Items[i], test.lost[i])
		}
		if !ok || (got.Unknown != "") != (test.name == "gone") {
			t.Errorf("%s %s: got %+v, want %+v", test.name, test.update, got, test)
		}
	}
}

// The claim rows was deleted while its pod ran.
const blog = `
v1 | Namespace | blog
v1 | Secret | blog/password
apps/v1 | Deployment | blog/db | | spec: {replicas: 1, template: {a: 1}}
v1 | Pod | blog/db-a | db | spec: {nodeName: n1, volumes: [{persistentVolumeClaim: {claimName: rows}}, {persistentVolumeClaim: {claimName: wal}}]}
v1 | PersistentVolumeClaim | blog/rows | | metadata: {deletionTimestamp: "2030-01-01T00:00:00Z"}, spec: {volumeName: pv-rows}
v1 | PersistentVolumeClaim | blog/wal | | spec: {volumeName: pv-wal}
v1 | PersistentVolume | pv-rows | | metadata: {annotations: {pv.kubernetes.io/provisioned-by: shoal.io/local}}
v1 | PersistentVolume | pv-wal | | metadata: {annotations: {pv.kubernetes.io/provisioned-by: csi.example.com}}`

func TestDeletedClaimGoesWithItsPod(t *testing.T) {
	objects, manifests := parse(t, blog)
	const rows = "[PersistentVolumeClaim blog/rows (0): its volume and all its files, because the claim was deleted and only running pods hold it]"
	for keep, want := range map[time.Duration]string{0: rows + " []  true", 24 * time.Hour: "[] " + rows + " 24h true"} {
		for name, got := range map[string]*Losses{
			"restart":        Of(objects, manifests["blog/db"], manifest(t, "||||spec: {replicas: 1, template: {a: 2}}"), keep),
			"scale":          Of(objects, manifests["blog/db"], manifest(t, "||||spec: {replicas: 0, template: {a: 1}}"), keep),
			"delete the pod": Of(objects, manifests["blog/db-a"], nil, keep),
			"stop":           OfStop(objects, func(o Object) bool { return o.Kind == "Deployment" }, keep),
		} {
			if text := fmt.Sprintf("%v %v %s %t", got.Items, got.Kept, got.KeptFor, got.Confirm); text != want {
				t.Errorf("%s: got %s, want %s", name, text, want)
			}
		}
	}
	if got := Of(objects, manifests["blog/db"], manifest(t, "||||spec: {replicas: 2, template: {a: 1}}"), 0); got.Confirm || len(got.Items) > 0 {
		t.Errorf("another replica: %+v", got)
	}
}

func TestOnlyWhatAnUndoRestoresIsKept(t *testing.T) {
	objects, manifests := parse(t, blog)
	got := Of(objects, manifests["blog"], nil, time.Hour)
	if len(got.Items) != 1 || !strings.Contains(got.Items[0], "blog/wal") ||
		len(got.Kept) != 2 || got.Kept[0] != "Secret blog/password: its content" {
		t.Errorf("the namespace: %+v", got)
	}
	if got := Of(objects, manifests["blog/wal"], nil, time.Hour); len(got.Items) != 1 || !strings.Contains(got.Items[0], "pod db-a, which uses it") {
		t.Errorf("a claim in use: %+v", got)
	}
}
