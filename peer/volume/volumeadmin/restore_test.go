package volumeadmin

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"
)

func TestRestoreNamesOnlyPodsThatMountTheClaim(t *testing.T) {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "uploads"}}
	cron := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "v", VolumeSource: source}}}}
	cron.Name = "cron"
	web := cron.DeepCopy()
	web.Name = "web"
	web.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}}
	pods := podsOfClaim(t.Context(), fake.NewClientset(cron, web), &corev1.ObjectReference{Name: "uploads"})
	if len(pods) != 1 || pods[0].Name != "web" {
		t.Errorf("%v", pods)
	}
}
