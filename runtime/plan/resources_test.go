package plan

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/runtime/engine"
)

func TestSecurityContexts(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{SecurityContext: &corev1.PodSecurityContext{RunAsUser: new(int64(5)), RunAsNonRoot: new(true),
		FSGroup: new(int64(9)), SupplementalGroups: []int64{7}}}}
	c := &corev1.Container{Name: "main", SecurityContext: &corev1.SecurityContext{
		RunAsGroup: new(int64(6)), AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true),
		Capabilities:   &corev1.Capabilities{Add: []corev1.Capability{"CAP_NET_ADMIN"}, Drop: []corev1.Capability{"all"}},
		SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeLocalhost, LocalhostProfile: new("../../etc/x.json")},
	}}
	s, err := SecurityOf(pod, c, engine.Image{User: "root"}, "/profiles")
	want := engine.Security{User: new(int64(5)), Group: new(int64(6)), SupplementalGroups: []int64{7, 9}, ReadOnlyRoot: true, NoNewPrivileges: true,
		AddCaps: []string{"NET_ADMIN"}, DropCaps: []string{"ALL"}, Seccomp: "/profiles/etc/x.json"}
	if err != nil || !reflect.DeepEqual(s, want) {
		t.Errorf("%+v %v, want %+v", s, err, want)
	}
	pod.Spec.SecurityContext.RunAsUser = nil
	for user, ok := range map[string]bool{"": false, "0": false, "0:5": false, "app": false, "1000": true, "1000:0": true} {
		if _, err := SecurityOf(pod, c, engine.Image{User: user}, "/p"); (err == nil) != ok {
			t.Errorf("image user %q: %v", user, err)
		}
	}
	plain, err := SecurityOf(&corev1.Pod{}, &corev1.Container{}, engine.Image{}, "/p")
	if err != nil || plain.Seccomp != "runtime/default" {
		t.Errorf("%+v %v", plain, err)
	}
	privileged, err := SecurityOf(&corev1.Pod{}, &corev1.Container{SecurityContext: &corev1.SecurityContext{Privileged: new(true)}},
		engine.Image{}, "/p")
	if err != nil || privileged.Seccomp != "unconfined" || !privileged.Privileged {
		t.Errorf("%+v %v", privileged, err)
	}
}

func TestCgroupSettings(t *testing.T) {
	list := func(cpu, mem string) corev1.ResourceList {
		out := corev1.ResourceList{}
		if cpu != "" {
			out[corev1.ResourceCPU] = resource.MustParse(cpu)
		}
		if mem != "" {
			out[corev1.ResourceMemory] = resource.MustParse(mem)
		}
		return out
	}
	node := list("4", "10Gi")
	for _, test := range []struct {
		requests, limits corev1.ResourceList
		qos              corev1.PodQOSClass
		want             engine.Resources
		parent           string
	}{
		{nil, nil, corev1.PodQOSBestEffort, engine.Resources{CPUShares: 2, OOMScoreAdj: 1000, OOMGroup: true}, "besteffort/podu"},
		{list("250m", "1Gi"), nil, corev1.PodQOSBurstable, engine.Resources{CPUShares: 256, OOMScoreAdj: 900, OOMGroup: true}, "burstable/podu"},
		{list("500m", "64Mi"), list("500m", "64Mi"), corev1.PodQOSGuaranteed,
			engine.Resources{CPUShares: 512, CPUQuota: 50_000, CPUPeriod: 100_000, Memory: 64 << 20, OOMScoreAdj: -997, OOMGroup: true}, "podu"},
		{nil, list("1m", ""), corev1.PodQOSBurstable,
			engine.Resources{CPUShares: 2, CPUQuota: 1000, CPUPeriod: 100_000, OOMScoreAdj: 999, OOMGroup: true}, "burstable/podu"},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "u"},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: test.requests,
				Limits: test.limits}}}}}
		if got := QOSClass(pod); got != test.qos {
			t.Errorf("class %s, want %s", got, test.qos)
		}
		if got := ContainerResources(pod, &pod.Spec.Containers[0], node); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%+v, want %+v", got, test.want)
		}
		if got := CgroupParent(pod); got != test.parent {
			t.Errorf("cgroup %s", got)
		}
	}
}

// Pod-level resources are set on the pod's cgroup, and are shared by containers that request less.
func TestPodLevelResources(t *testing.T) {
	list := func(memory string) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("1"), corev1.ResourceMemory: resource.MustParse(memory)}
	}
	pod := &corev1.Pod{Spec: corev1.PodSpec{
		Resources: &corev1.ResourceRequirements{Requests: list("1Gi"), Limits: list("2Gi")},
		Containers: []corev1.Container{{Name: "a",
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("512Mi")}}}, {Name: "b"}},
	}}
	if got := PodResources(pod); got.Memory != 2<<30 || got.CPUQuota != 100_000 || got.CPUShares != 1024 {
		t.Errorf("the pod's cgroup %+v", got)
	}
	pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}
	for i, memory := range []int64{1 << 30, 2 << 30} {
		if got := ContainerResources(pod, &pod.Spec.Containers[i], nil); got.Memory != memory || got.CPUQuota != 100_000 {
			t.Errorf("the cgroup of container %d: %+v", i, got)
		}
	}
	node := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("4Gi")}
	for i, want := range []string{"1024", "2048"} { // the limits that the downward API reports
		field := &corev1.ResourceFieldSelector{Resource: "limits.memory", Divisor: resource.MustParse("1Mi")}
		if got, err := ResourceFieldValue(pod, &pod.Spec.Containers[i], field, node); err != nil || got != want {
			t.Errorf("limits.memory of container %d: %s %v", i, got, err)
		}
	}
	if a, b := oomScore(pod, &pod.Spec.Containers[0], node), oomScore(pod, &pod.Spec.Containers[1], node); a != 1000-187 || b != 1000-62 {
		t.Errorf("scores %d and %d", a, b)
	}
}
