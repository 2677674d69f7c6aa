package reclaim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/record"
)

func TestTrimKeepsNamespacesWithinTheirBudget(t *testing.T) {
	start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	minute := func(n int) metav1.Time { return metav1.NewTime(start.Add(time.Duration(n) * time.Minute)) }
	churn := [][2]int{{0, 1}, {2, 3}, {4, 5}, {6, 7}}
	for name, c := range map[string]struct {
		quota string
		// lives are the minutes of each volume's creation and release. change alters the first volume.
		lives  [][2]int
		change func(*corev1.PersistentVolume)
		left   string
		events int
	}{
		"claims come and go":       {quota: "persistentvolumeclaims=1", lives: churn, left: "23", events: 2},
		"by object count":          {quota: "count/persistentvolumeclaims=2", lives: churn, left: "123", events: 1},
		"by size":                  {quota: "requests.storage=25Mi", lives: churn, left: "123", events: 1},
		"by class":                 {quota: "local.storageclass.storage.k8s.io/requests.storage=10Mi", lives: churn, left: "23", events: 2},
		"a quota of another class": {quota: "fast.storageclass.storage.k8s.io/requests.storage=0", lives: churn, left: "0123"},
		"no storage quota":         {quota: "pods=1", lives: churn, left: "0123"},
		"all deleted at once":      {quota: "persistentvolumeclaims=0", lives: [][2]int{{0, 5}, {1, 5}, {2, 6}, {3, 7}}, left: "0123"},
		"an empty replacement":     {quota: "persistentvolumeclaims=1", lives: churn[:2], left: "01"},
		"a volume of 0.3": {
			quota: "persistentvolumeclaims=2", lives: churn, left: "0123", events: 1,
			change: func(pv *corev1.PersistentVolume) { pv.Annotations = nil },
		},
		"its node has not seen the release": {
			quota: "persistentvolumeclaims=2", lives: churn, left: "0123", change: func(pv *corev1.PersistentVolume) { pv.Finalizers = nil },
		},
		"another namespace": {
			quota: "persistentvolumeclaims=1", lives: churn, left: "023", events: 1,
			change: func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.Namespace = "bank" },
		},
		"an undo has created its claim": {
			quota: "persistentvolumeclaims=2", lives: churn, left: "0123",
			change: func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "undone" },
		},
	} {
		key, hard, _ := strings.Cut(c.quota, "=")
		objects := []runtime.Object{claim("undone", ""), &corev1.ResourceQuota{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "storage"},
			Spec:       corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceName(key): resource.MustParse(hard)}},
		}}
		var volumes []*corev1.PersistentVolume
		for i, life := range c.lives {
			pv := volume(nil)
			pv.ObjectMeta = metav1.ObjectMeta{
				Name: fmt.Sprint(i), CreationTimestamp: minute(life[0]), Finalizers: []string{Finalizer},
				Annotations: map[string]string{BudgetAnnotation: "true"},
			}
			pv.Spec.StorageClassName = "local"
			pv.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Mi")}
			pv.Status.LastPhaseTransitionTime = new(minute(life[1]))
			if i == 0 && c.change != nil {
				c.change(pv)
			}
			volumes = append(volumes, pv)
			objects = append(objects, pv)
		}
		client, events := fake.NewSimpleClientset(objects...), record.NewFakeRecorder(10)
		if err := Trim(t.Context(), client, events, volumes, time.Hour, minute(10).Time); err != nil {
			t.Fatal(err)
		}
		left := ""
		for _, pv := range volumes {
			if _, err := client.CoreV1().PersistentVolumes().Get(t.Context(), pv.Name, metav1.GetOptions{}); err == nil {
				left += pv.Name
			}
		}
		if left != c.left || len(events.Events) != c.events {
			t.Errorf("%s: the volumes %q are left, with %d events; want %q and %d", name, left, len(events.Events), c.left, c.events)
		}
	}
}
