package backupadmin

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func TestRestoreWaitsForPodsAndForTheirWorkloadsStatus(t *testing.T) {
	web := labels.Set{"app": "web"}
	ready := []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Labels: web}}, {ObjectMeta: metav1.ObjectMeta{Labels: labels.Set{"app": "db"}}}}
	for name, test := range map[string]struct{ available, want int32 }{
		"within minReadySeconds":        {0, 0},
		"available":                     {1, 1},
		"a status from before the loss": {3, 1},
	} {
		if got := countAvailable(ready, web.AsSelector(), test.available); got != test.want {
			t.Errorf("%s: %d pods count, want %d", name, got, test.want)
		}
	}
}
