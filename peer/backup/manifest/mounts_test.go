package manifest

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
)

func TestWrittenMountsAreListedAsLeftOut(t *testing.T) {
	mounting := func(node string, source corev1.VolumeSource, readOnly bool) corev1.PodSpec {
		return corev1.PodSpec{
			NodeName: node, Volumes: []corev1.Volume{{Name: "v", VolumeSource: source}},
			Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}},
		}
	}
	host := func(path string) corev1.VolumeSource {
		return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}
	}
	var o Objects
	for _, spec := range []corev1.PodSpec{
		mounting("b", host("/srv/db"), false), mounting("a", host("/srv/db"), false), mounting("a", host("/srv/db"), false),
		mounting("a", corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/media"}}, false),
		mounting("a", host("/srv/read"), true), mounting("a", host("/etc/localtime"), false), mounting("a", host("/srv/agent.sock"), false),
		mounting("a", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "rows"}}, false),
	} {
		o.NoteMounts(&corev1.Pod{Namespace: "shop", Spec: spec})
	}
	for node := range 5 {
		o.NoteMounts(&corev1.Pod{Namespace: "agents", Spec: mounting(fmt.Sprint(node), host("/srv/db"), false)})
	}
	stopped, scheduled := &appsv1.Deployment{Namespace: "shop"}, &batchv1.CronJob{Namespace: "shop"}
	stopped.Spec.Template.Spec = mounting("", host("/srv/stopped"), false)
	scheduled.Spec.JobTemplate.Spec.Template.Spec = mounting("", host("/srv/dumps"), false)
	o.NoteMounts(stopped)
	o.NoteMounts(scheduled)

	var got strings.Builder
	for _, b := range o.Mounts() {
		fmt.Fprintf(&got, "\n%s: %s: %s", b.Name, b.Outcome, b.Reason)
	}
	const want = `
/srv/db of agents: left out: it is a host path on 5 nodes
/srv/db of shop: left out: it is a host path on a, b
/srv/dumps of shop: left out: it is a host path
/srv/stopped of shop: left out: it is a host path
nas:/media of shop: left out: it is an NFS share`
	if got.String() != want {
		t.Errorf("got%s\nwant%s", &got, want)
	}
}
