package pods_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/runtime/capacity"
	"shoal/runtime/engine"
)

// TestPodsBoundByHandAreRejected: what the node was not asked for must fit, or its controller must learn that it does not.
func TestPodsBoundByHandAreRejected(t *testing.T) {
	port := func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}
	}
	bubble(t, func(t *testing.T, r *rig) {
		first := newPod("first", port, asks("500m", "64Mi"))
		r.ledger = node("1")
		r.start()
		for _, test := range []struct {
			pod             *corev1.Pod
			reason, message string
		}{
			{first, "", ""},
			{newPod("port", port), "NodePorts",
				"Pod was rejected: Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"},
			{newPod("cpu", asks("600m", "64Mi")), "OutOfcpu",
				"Pod was rejected: Node didn't have enough resource: cpu, requested: 600, used: 500, capacity: 1000"},
			{newPod("fits", asks("500m", "64Mi")), "", ""},
			{newPod("third"), "", ""},
			{newPod("fourth"), "OutOfpods", "Pod was rejected: Node didn't have enough resource: pods, requested: 1, used: 3, capacity: 3"},
		} {
			r.ledger.Upsert(test.pod)
			r.agent.Upsert(test.pod)
			after(time.Second)
			s := r.cluster.status(test.pod)
			if test.reason == "" {
				if s.Phase != corev1.PodRunning {
					t.Errorf("%s: %s %s", test.pod.Name, s.Phase, s.Message)
				}
				continue
			}
			if s.Phase != corev1.PodFailed || s.Reason != test.reason || s.Message != test.message || len(s.ContainerStatuses) > 0 ||
				len(r.callsWith("create "+test.pod.Name)) > 0 {
				t.Errorf("%s: %s %s %q", test.pod.Name, s.Phase, s.Reason, s.Message)
			}
			test.pod = test.pod.DeepCopy()
			test.pod.Status = s
			r.ledger.Upsert(test.pod)
		}

		// Who asked first is not judged again, whatever came meanwhile.
		asked := newPod("asked")
		r.ledger.Remove("uid-third")
		r.ledger.Reserve([]capacity.Reservation{capacity.ReservationOf(asked)}, time.Now())
		r.ledger.Upsert(asked)
		if r.ledger.Unasked(asked.UID) {
			t.Error("a pod with a reservation counts as bound by hand")
		}
	})
}

// TestPodWithoutRoomForItsVolumesIsRejected: its controller can send another one elsewhere.
func TestPodWithoutRoomForItsVolumesIsRejected(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.volumes.PrepareErr = func(*corev1.Pod) error {
			return fmt.Errorf("volume %q: %w", "data", &engine.Rejection{Reason: "VolumeAttachmentLimitExceeded", Message: "no room"})
		}
		r.start()
		pod := newPod("web")
		r.agent.Upsert(pod)
		after(time.Second)
		s := r.cluster.status(pod)
		if s.Phase != corev1.PodFailed || s.Reason != "VolumeAttachmentLimitExceeded" || s.Message != `Pod was rejected: volume "data": no room` ||
			len(s.ContainerStatuses) > 0 {
			t.Errorf("%s %s %q %v", s.Phase, s.Reason, s.Message, s.ContainerStatuses)
		}
	})
}

// TestRejectionsDoNotChaseEachOther: a controller replaces a rejected pod at once, for as long as it takes.
func TestRejectionsDoNotChaseEachOther(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		holder := newPod("holder", asks("900m", "64Mi"))
		r.ledger = node("1", holder)
		r.start()
		judged, running, begun := 0, false, time.Now()
		for ; !running; judged++ {
			next := newPod(fmt.Sprintf("web-%d", judged), asks("500m", "64Mi"), func(p *corev1.Pod) {
				p.OwnerReferences = []metav1.OwnerReference{{Kind: "ReplicaSet", UID: "rs", Controller: new(true)}}
			})
			r.ledger.Upsert(next)
			r.agent.Upsert(next)
			for phase := corev1.PodPhase(""); phase != corev1.PodFailed && phase != corev1.PodRunning; phase = r.cluster.status(next).Phase {
				after(10 * time.Millisecond)
				running = r.cluster.status(next).Phase == corev1.PodRunning
				if time.Since(begun) > time.Minute {
					r.ledger.Remove(holder.UID)
				}
			}
			r.ledger.Remove(next.UID)
		}
		if took := time.Since(begun); judged > 15 || took > time.Minute+15*time.Second {
			t.Errorf("%d pods were judged, and the last ran after %s", judged, took)
		}
	})
}

func TestUnsafeSysctlsAreForbidden(t *testing.T) {
	set := func(name string, hostNetwork bool) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Spec.HostNetwork = hostNetwork
			p.Spec.SecurityContext = &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: name, Value: "1"}}}
		}
	}
	bubble(t, func(t *testing.T, r *rig) {
		r.start()
		windows := newPod("windows", func(p *corev1.Pod) { p.Spec.OS = &corev1.PodOS{Name: corev1.Windows} })
		for pod, want := range map[*corev1.Pod][2]string{
			newPod("safe", set("net.ipv4.tcp_syncookies", false)):    {},
			newPod("slashes", set("net/ipv4/tcp_syncookies", false)): {},
			newPod("unsafe", set("kernel.msgmax", false)): {"SysctlForbidden",
				`Pod was rejected: forbidden sysctl: "kernel.msgmax" not allowlisted`},
			newPod("host", set("net.ipv4.tcp_syncookies", true)): {"SysctlForbidden",
				`Pod was rejected: forbidden sysctl: "net.ipv4.tcp_syncookies" not allowed with host Net enabled`},
			windows: {"PodOSNotSupported", "Pod was rejected: Failed to admit pod as the OS field doesn't match node OS"},
		} {
			r.agent.Upsert(pod)
			after(time.Second)
			s := r.cluster.status(pod)
			if failed := s.Phase == corev1.PodFailed; failed != (want[0] != "") || s.Reason != want[0] || s.Message != want[1] {
				t.Errorf("%s: %s %s %q", pod.Name, s.Phase, s.Reason, s.Message)
			}
		}
	})
}
