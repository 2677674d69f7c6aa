package diagnose

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/rollout"
	"shoal/peer/health/alerts"
)

// A surge pod with anti-affinity has no node until an old pod is removed, which happens only when the other new pod is ready.
func TestSurgePodWaitsForAStartingSibling(t *testing.T) {
	for name, test := range map[string]struct {
		siblingStarts bool
		age           time.Duration
		readyFor      time.Duration
		transient     bool
	}{
		"the sibling starts":                {true, 45 * time.Second, 0, true},
		"the sibling has just become ready": {false, 45 * time.Second, time.Second, true},
		"the sibling is ready":              {false, 45 * time.Second, 30 * time.Second, false},
		"the sibling never starts":          {true, 2 * rolloutGrace, 0, false},
	} {
		c := cluster{}
		c.host("a", corev1.ConditionTrue)
		c.host("b", corev1.ConditionTrue)
		old, sibling, surge := c.pod("shop", "old", "a", "1Gi"), c.pod("shop", "new", "b", "1Gi"), c.pod("shop", "surge", "", "1Gi")
		created := metav1.NewTime(now.Add(-test.age))
		sibling.CreationTimestamp, surge.CreationTimestamp = created, created
		if test.siblingStarts {
			waits(sibling, "ContainerCreating", "")
		} else {
			sibling.Status.Conditions[0].LastTransitionTime = metav1.NewTime(now.Add(-test.readyFor))
		}
		e := &evaluation{Snapshot: c.snapshot()}
		unhealthy, _ := e.triage(&workload{pods: []*corev1.Pod{old, sibling, surge}})
		transient := map[string]bool{}
		for _, pod := range unhealthy {
			transient[pod.Name] = pod.passing
		}
		if got, listed := transient["surge"]; !listed || got != test.transient {
			t.Errorf("%s: transient are %v, want %v for the surge pod", name, transient, test.transient)
		}
	}
}

// After a rollback every pod is ready, which must not read as a healthy Deployment.
func TestRollbackIsAProblem(t *testing.T) {
	c := cluster{}
	c.host("a", corev1.ConditionTrue)
	s := c.site("shop", "web", "a")
	s.deployment.Annotations = map[string]string{rollout.OnFailure: rollout.Rollback}
	s.deployment.Status.Conditions = []appsv1.DeploymentCondition{
		{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Reason: rollout.ReasonFailed, Message: "container main exited 3 times"},
		{Type: rollout.RolledBack, Status: corev1.ConditionTrue, Message: "Rolled back to revision 1"},
	}
	web := refOf("Deployment", s.deployment)
	c.warning(web, s.deployment.UID, "RolloutFailed", "container main exited 3 times")
	if got := c.snapshot().Problems(); len(got) != 1 || got[0].Alert != alerts.RolloutFailed {
		t.Errorf("problems: %+v", got)
	}
	x, _ := c.snapshot().Explain(web)
	if x.Headline != "Deployment shop/web was rolled back after a failed rollout" || !strings.Contains(x.Detail, "exited 3 times") ||
		!strings.Contains(x.Detail, "revision 1") {
		t.Errorf("explanation: %+v", x)
	}

	waits(s.pods[0], "CreateContainerConfigError", `secret "db" not found`)
	if x, _ := c.snapshot().Explain(web); !strings.Contains(x.Headline, "cannot start container main") {
		t.Errorf("the good revision is down too, and the headline is %q", x.Headline)
	}
}
