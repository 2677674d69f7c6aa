package diagnose

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/filleddisk"
	"shoal/peer/health/alerts"
)

func TestFilledDiskNamesTheDiskAndThePod(t *testing.T) {
	const message = "The disk of /var/lib/shoal on node b was full."
	for ago, reported := range map[time.Duration]bool{time.Second: true, filledDiskFor: false} {
		c := cluster{}
		c.host("b", corev1.ConditionTrue)
		pod := c.site("shop", "db", "b").pods[0]
		pod.Status.Phase = corev1.PodFailed
		pod.Status.Conditions = []corev1.PodCondition{{
			Type: filleddisk.Condition, Status: corev1.ConditionTrue, Message: message, LastTransitionTime: metav1.NewTime(c.snapshot().At.Add(-ago)),
		}}
		got := fmt.Sprintf("%+v", c.snapshot().Problems())
		for _, want := range []string{"b has evicted pod shop/" + pod.Name + ", which filled its disk", message} {
			if strings.Contains(got, want) != reported {
				t.Errorf("%v after the eviction, the problems are %s", ago, got)
			}
		}
	}
}

func TestPausedPodIsNamedWithItsClaimAndTheWayOut(t *testing.T) {
	const message = "The pod is paused, because the claim data has grown to 5.0 GiB."
	c := cluster{}
	c.host("b", corev1.ConditionTrue)
	pod := c.site("shop", "db", "b").pods[0]
	since := metav1.NewTime(c.snapshot().At.Add(-2 * filledDiskFor))
	pod.Status.Conditions = nil
	for _, kind := range []corev1.PodConditionType{corev1.PodReady, corev1.ContainersReady} {
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{
			Type: kind, Status: corev1.ConditionFalse, Reason: filleddisk.ReasonPaused, Message: message, LastTransitionTime: since,
		})
	}
	said := map[string]string{"the problems": fmt.Sprintf("%+v", c.snapshot().Problems())}
	for _, ref := range []Ref{{Kind: kindNode, Name: "b"}, {Kind: "Deployment", Namespace: "shop", Name: "db"}} {
		x, _ := c.snapshot().Explain(ref)
		said[ref.Kind] = fmt.Sprintf("%+v", x)
	}
	for what, got := range said {
		if !strings.Contains(got, message) || !strings.Contains(got, "peer exec -it -n shop "+pod.Name) {
			t.Errorf("%s: %s", what, got)
		}
	}
}

func TestWhyNamesTheFullDiskOfAPeerThatHasExited(t *testing.T) {
	c := cluster{}
	c.host("b", corev1.ConditionTrue)
	exit := alerts.Unreachable("b")
	exit.Detail = "Its peer has exited, and said: no space left on device."
	x, _ := c.snapshot().With(Observed{Conditions: []alerts.Condition{exit}}).Explain(Ref{Kind: kindNode, Name: "b"})
	if got := fmt.Sprintf("%+v", x); !strings.Contains(got, exit.Detail) {
		t.Errorf("the explanation is %s", got)
	}
}
