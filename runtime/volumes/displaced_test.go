package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/delivery"
	"shoal/runtime/filetree"
)

func TestDisplacedFilesOfARunningPodExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for _, name := range []string{"data/site/page", "data/site2/unmounted"} {
			name = filepath.Join(dir, filetree.SyncDisplaced, time.Now().UTC().Format(delivery.IDLayout), name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{
			Volumes:    []corev1.Volume{{Name: "site", VolumeSource: claim}},
			Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "site", SubPath: "data/site", MountPath: "/html"}}}},
		}}
		pod.Annotations = map[string]string{delivery.StepsAnnotation: "{}"}
		m := &Manager{pods: map[types.UID]map[string]source{pod.UID: {"site": {path: dir}}}, trims: map[trimKey]trim{}}
		for _, want := range []int{1, 0} {
			for end := time.Now().AddDate(0, 0, 4); time.Now().Before(end); {
				time.Sleep(max(time.Until(m.trimDisplaced(t.Context(), pod)), time.Hour))
			}
			files, err := m.Displaced(t.Context(), pod, "/", "", false)
			if err != nil || len(files) != want || want > 0 && files[0].Path != "/html/page" {
				t.Errorf("the pod has %v (%v), want %d files", files, err, want)
			}
		}
	})
}
