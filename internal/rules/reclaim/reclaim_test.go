package reclaim

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
)

func volume(change func(*corev1.PersistentVolume)) *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pvc-old", ResourceVersion: "7"},
		Spec: corev1.PersistentVolumeSpec{
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
			ClaimRef:                      &corev1.ObjectReference{Namespace: "shop", Name: "data", UID: "old"},
		},
		Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased},
	}
	if change != nil {
		change(pv)
	}
	return pv
}

func claim(uid types.UID, volume string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: uid}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: volume},
	}
}

func TestConfirmSparesVolumesThatAreBoundAgain(t *testing.T) {
	released := volume(nil)
	noUID := volume(func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" })
	noRef := volume(func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = nil })
	bound := volume(func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeBound })
	retained := volume(func(pv *corev1.PersistentVolume) {
		pv.ResourceVersion, pv.Spec.PersistentVolumeReclaimPolicy = "8", corev1.PersistentVolumeReclaimRetain
	})
	for name, c := range map[string]struct {
		seen   *corev1.PersistentVolume
		stored []runtime.Object
		want   bool
	}{
		"released":                       {released, []runtime.Object{released}, true},
		"a new claim has the old name":   {released, []runtime.Object{released, claim("new", "")}, true},
		"the claim took another volume":  {released, []runtime.Object{released, claim("old", "other")}, true},
		"deleted by hand":                {released, nil, false},
		"claim UID cleared":              {noUID, []runtime.Object{noUID}, false},
		"claimRef cleared":               {noRef, []runtime.Object{noRef}, false},
		"bound":                          {bound, []runtime.Object{bound}, false},
		"retained":                       {retained, []runtime.Object{retained}, false},
		"retained since it was seen":     {released, []runtime.Object{retained}, false},
		"reserved for an existing claim": {released, []runtime.Object{released, claim("old", "")}, false},
		"its claim names it":             {released, []runtime.Object{released, claim("old", "pvc-old")}, false},
	} {
		if got, err := Confirm(t.Context(), fake.NewSimpleClientset(c.stored...), c.seen); err != nil || got != c.want {
			t.Errorf("%s: Confirm = %v, %v; want %v", name, got, err, c.want)
		}
	}
}

func TestKeptUntilExpiryPressureOrDeletion(t *testing.T) {
	released := metav1.NewTime(time.Unix(1000, 0))
	pv := volume(func(pv *corev1.PersistentVolume) { pv.Status.LastPhaseTransitionTime = &released })
	deleted := pv.DeepCopy()
	deleted.DeletionTimestamp = &released
	discarded := pv.DeepCopy()
	discarded.Spec.ClaimRef.UID = Discarded
	node := func(pressure corev1.ConditionStatus, needed ...string) *corev1.Node {
		condition := corev1.NodeCondition{Type: corev1.NodeDiskPressure, Status: pressure, Message: "kubelet has disk pressure" + Needed(needed)}
		return &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{condition}}}
	}
	soon := released.Add(time.Minute)
	if !Kept(pv, time.Hour, soon, node(corev1.ConditionFalse), node(corev1.ConditionUnknown, pv.Name), nil) {
		t.Error("a volume is not kept a minute after its release")
	}
	if !Kept(pv, time.Hour, soon, node(corev1.ConditionTrue), node(corev1.ConditionTrue, pv.Name+"-2")) {
		t.Error("disk pressure deletes a volume whose space does not end it")
	}
	pressed := node(corev1.ConditionTrue, "other", pv.Name)
	pressed.Name = "node-2"
	if message := DeletedEarly(pv, time.Hour, soon, nil, pressed); !strings.Contains(message, "node node-2 needs its disk space") {
		t.Errorf("the event about an early deletion says %q", message)
	}
	if message := DeletedEarly(pv, time.Minute, soon, pressed) + DeletedEarly(deleted, time.Hour, soon, pressed) +
		DeletedEarly(pv, time.Hour, soon, node(corev1.ConditionFalse)); message != "" {
		t.Errorf("a volume that is not deleted early has the event %q", message)
	}
	for name, kept := range map[string]bool{
		"with the setting off":     Kept(pv, 0, released.Add(-time.Second)),
		"after the time":           Kept(pv, time.Minute, soon),
		"under disk pressure":      Kept(pv, time.Hour, soon, node(corev1.ConditionFalse), pressed),
		"though a pod is paused":   Kept(pv, time.Hour, soon, node(corev1.ConditionFalse, pv.Name)),
		"that no claim ever had":   Kept(discarded, time.Hour, soon),
		"though deleted by a user": Kept(deleted, time.Hour, soon),
	} {
		if kept {
			t.Errorf("a volume is kept %s", name)
		}
	}
}
