package plan

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/evacuation"
	"shoal/runtime/engine"
)

func TestReplacedPodLingers(t *testing.T) {
	deleted := time.Unix(1000, 0)
	for name, test := range map[string]struct {
		surged bool
		after  time.Duration
		stops  bool
	}{
		"any pod stops at once":        {stops: true},
		"a replaced pod keeps running": {surged: true, after: evacuation.Linger - time.Millisecond},
		"and then stops":               {surged: true, after: evacuation.Linger, stops: true},
	} {
		pod := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{UID: "uid", DeletionTimestamp: new(metav1.NewTime(deleted)), DeletionGracePeriodSeconds: new(int64(5))},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main"}}},
		}
		if test.surged {
			pod.Annotations = map[string]string{evacuation.Surge: evacuation.SurgeValue(pod, deleted)}
		}
		var state PodState
		state.Record.StopFrom = deleted
		state.Containers = []engine.ContainerState{{ID: "1", Name: "main", Status: engine.StatusRunning}}
		actions := Plan(pod, state, deleted.Add(test.after)).Actions
		stop := slices.IndexFunc(actions, func(a Action) bool { return a.Verb == StopContainer })
		if (stop >= 0) != test.stops || stop >= 0 && actions[stop].Grace != 5*time.Second {
			t.Errorf("%s: %+v", name, actions)
		}
	}
}
