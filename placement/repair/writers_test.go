package repair

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/fencing"
	"shoal/internal/rules/hostdata"
	"shoal/internal/rules/nodehealth"
)

func mounting(source corev1.VolumeSource, readOnly bool) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: source}}
		p.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}}
	}
}

func hostPath(path string) corev1.VolumeSource {
	return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}
}

func TestWritersOnALostNode(t *testing.T) {
	const never = -1
	type edits = []func(*corev1.Pod)
	nfs := mounting(corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/db"}}, false)
	data := mounting(hostPath("/srv/db"), false)
	annotated := func(key string) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.Annotations = map[string]string{key: "true"} }
	}
	for name, test := range map[string]struct {
		pod  edits
		want int
	}{
		"one of several writers":       {edits{nfs}, 3},
		"the only writer":              {edits{nfs, annotated(fencing.OnlyWriter)}, 10},
		"a host path":                  {edits{data}, never},
		"a StatefulSet's host path":    {edits{data, ownedBy("StatefulSet", "db")}, never},
		"a host path that can go":      {edits{data, annotated(hostdata.SafeToEvict)}, 3},
		"a read-only host path":        {edits{mounting(hostPath("/srv/db"), true)}, 3},
		"a socket":                     {edits{mounting(hostPath("/srv/agent.sock"), false)}, 3},
		"the certificates of the node": {edits{mounting(hostPath("/etc/ssl/certs"), false)}, 3},
	} {
		pod := makePod("p", "n0", append(edits{tolerating(3), ownedBy("ReplicaSet", "plain")}, test.pod...)...)
		if got := newFixture(t, 4, sameZone).secondsUntilEviction(pod, true); got != test.want {
			t.Errorf("%s: evicted after %d s, want %d", name, got, test.want)
		}
	}
}

// Otherwise an update that moves the workload away from a dead host would never end.
func TestDeletedPodWithAHostPathLeavesALostNode(t *testing.T) {
	f := newFixture(t, 4, sameZone)
	f.Put(makePod("p", "n0", mounting(hostPath("/srv/db"), false), func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: f.Now} }))
	f.pass(0)
	for range 60 {
		f.pass(time.Second, "n0")
	}
	if f.exists("p") {
		t.Error("the pod stays")
	}
}

func TestPodWithAHostPathStaysOnAnUnhealthyNode(t *testing.T) {
	f := unhealthyFixture(t, nodehealth.Verdict{State: nodehealth.Degraded, Cause: nodehealth.PacketLoss})
	f.Put(makePod("reader", "n0", ownedBy("ReplicaSet", "a"), mounting(hostPath("/srv/db"), true)))
	f.Put(makePod("writer", "n0", ownedBy("ReplicaSet", "b"), mounting(hostPath("/srv/db"), false)))
	if leaving := PlanEvictions(f.View, f.losses, f.options, f.Now).Replaceable; len(leaving) != 1 || leaving[0].Name != "reader" {
		t.Errorf("these pods leave: %v", leaving)
	}
}
