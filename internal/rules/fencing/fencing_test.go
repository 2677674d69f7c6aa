package fencing

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const driver = "leases.example.org"

// lookup makes up a claim and its volume from the claim's name.
func lookup(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	claim, volume := &corev1.PersistentVolumeClaim{}, &corev1.PersistentVolume{}
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	on := func(key string, values ...string) {
		volume.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: key, Operator: corev1.NodeSelectorOpIn, Values: values}},
		}}}}
	}
	switch name {
	case "missing":
		return nil, nil
	case "unbound":
		return claim, nil
	case "local":
		on(corev1.LabelHostname, "a")
	case "two-nodes":
		on(corev1.LabelHostname, "a", "b")
	case "zonal":
		on(corev1.LabelTopologyZone, "x")
	case "shared":
		claim.Spec.AccessModes[0] = corev1.ReadWriteMany
	case "replicated", "unmounted":
		volume.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: driver}
	case "csi":
		volume.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: "disks.example.org"}
	}
	return claim, volume
}

// podOf builds a pod from its owner's kind, its tolerations and the names of its claims.
func podOf(description string) *corev1.Pod {
	words := strings.Fields(description)
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: make([]corev1.Container, 1)}}
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: words[0], Controller: new(true)}}
	for _, word := range words[1:] {
		toleration := corev1.Toleration{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists}
		switch word {
		case "ephemeral":
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}})
			continue
		case "forever":
		case "everything":
			toleration.Key = ""
		case "limited":
			toleration.TolerationSeconds = new(int64(3600))
		case "brief":
			toleration.TolerationSeconds = new(int64(10))
		case "default":
			toleration.TolerationSeconds = new(int64(300))
		case "noschedule":
			toleration.Effect = corev1.TaintEffectNoSchedule
		default:
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: word}}
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: word, VolumeSource: source})
			if c := &pod.Spec.Containers[0]; word != "unmounted" {
				c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: word})
			}
			continue
		}
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, toleration)
	}
	return pod
}

func TestPolicyOfEveryKindOfPod(t *testing.T) {
	for want, pods := range map[Policy][]string{
		Stateless: {"ReplicaSet", "ReplicaSet shared", "ReplicaSet ephemeral", "ReplicaSet forever"},
		Fenced: {
			"StatefulSet", "StatefulSet shared", "StatefulSet ephemeral", "StatefulSet limited", "StatefulSet forever limited",
			"StatefulSet noschedule", "Job csi", "Job missing", "Job unbound", "Job two-nodes", "Job zonal", "Job unmounted", "Job replicated csi",
		},
		Leased:    {"StatefulSet replicated", "ReplicaSet replicated shared", "Job replicated unmounted", "StatefulSet replicated forever"},
		Pinned:    {"StatefulSet local", "ReplicaSet local", "Job local replicated", "Job csi local"},
		Tolerated: {"StatefulSet forever", "StatefulSet everything", "DaemonSet csi forever"},
	} {
		for _, description := range pods {
			pod := podOf(description)
			if got := Classify(pod, lookup, driver).For(pod); got != want {
				t.Errorf("%s: %s, want %s", description, got, want)
			}
		}
	}
}

func TestPolicyIsFencedWithoutEvidence(t *testing.T) {
	if pod := podOf("StatefulSet replicated"); Classify(pod, lookup, "") != Fenced {
		t.Error("a lease is trusted on a node that cannot freeze pods")
	}
	for description, want := range map[string]Policy{"ReplicaSet": Stateless, "ReplicaSet local": Fenced, "StatefulSet forever": Fenced} {
		if got := Unknown.For(podOf(description)); got != want {
			t.Errorf("%s before it is classified: %s, want %s", description, got, want)
		}
	}
}

func TestFreezableWithExternalVolumeOnlyIfNotReplacedEarly(t *testing.T) {
	for description, want := range map[string]bool{
		"StatefulSet": true, "StatefulSet csi": false, "StatefulSet csi limited": false, "ReplicaSet csi default": false,
		"Job csi default": true, "Job missing limited": true, "Cluster csi default": true,
		"Job csi": false, "Job csi brief": false, "Job csi default brief": false,
	} {
		if got := Freezable(podOf(description), lookup); got != want {
			t.Errorf("%s: %v, want %v", description, got, want)
		}
	}
}
