package api_test

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rollout"
)

func TestAnnotationWarnings(t *testing.T) {
	namespace(t, "annotated")
	var warnings heardWarnings
	config := must(shared.Remote("admin", "system:masters"))(t)
	config.WarningHandler = &warnings
	deployments := must(kubernetes.NewForConfig(config))(t).AppsV1().Deployments("annotated")
	labels := map[string]string{"app": "web"}
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: map[string]string{rollout.OnFailure: "roll\nback"}},
		Spec: appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "web"}}},
		}},
	}
	d = must(deployments.Create(t.Context(), d, metav1.CreateOptions{}))(t)
	d.Annotations[rollout.OnFailure] = rollout.Rollback
	d = must(deployments.Update(t.Context(), d, metav1.UpdateOptions{}))(t)
	d.Spec.MinReadySeconds = 10
	must(deployments.Update(t.Context(), d, metav1.UpdateOptions{}))(t)
	got := slices.DeleteFunc(warnings, func(text string) bool { return !strings.HasPrefix(text, rollout.OnFailure) })
	if len(got) != 2 || !strings.Contains(got[0], `unknown value "roll\nback"`) || !strings.Contains(got[1], "without a readiness probe") {
		t.Errorf("warnings: %q", got)
	}
}
