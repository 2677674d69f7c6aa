package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/rollout"
	"shoal/peer/network/gateway/nginx"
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

func TestIngressBeyondALimitGetsAWarning(t *testing.T) {
	namespace(t, "ingress-limits")
	unknown := func(n int) map[string]string {
		all := map[string]string{}
		for i := range n {
			all[fmt.Sprint(nginx.Prefix, "x-", i)] = "1"
		}
		return all
	}
	regex := map[string]string{nginx.Prefix + "use-regex": "true"}
	const large = "/(abcdefghijkl){1000}"
	for name, test := range map[string]struct {
		annotations map[string]string
		path, want  string
	}{
		"an ordinary expression":          {regex, "/app(/|$)(.*)", ""},
		"an expression for another proxy": {regex, "/(?!admin)", ""},
		"a large expression":              {regex, large, "the regular expression is too large"},
		"a large expression of a rewrite": {map[string]string{nginx.Prefix + "rewrite-target": "/"}, large, "the regular expression is too large"},
		"a literal path":                  {nil, large, ""},
		"64 groups":                       {regex, "/" + strings.Repeat("(a)", 64), ""},
		"65 groups":                       {regex, "/" + strings.Repeat("(a)", 65), "64 groups"},
		"200 unknown annotations":         {unknown(200), "/", ""},
		"201 unknown annotations":         {unknown(201), "/", "more than 200 annotations"},
	} {
		var warnings heardWarnings
		config := must(shared.Remote("admin", "system:masters"))(t)
		config.WarningHandler = &warnings
		path := networkingv1.HTTPIngressPath{
			Path: test.path, PathType: new(networkingv1.PathTypeImplementationSpecific),
			Backend: networkingv1.IngressBackend{
				Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}},
			},
		}
		ingress := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: test.annotations}}
		ingress.Spec.Rules = []networkingv1.IngressRule{{Host: "web.test"}}
		ingress.Spec.Rules[0].HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{path}}
		ingresses := must(kubernetes.NewForConfig(config))(t).NetworkingV1().Ingresses("ingress-limits")
		must(ingresses.Create(t.Context(), ingress, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}))(t)
		if got := strings.Join(warnings, "\n"); (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
			t.Errorf("%s: the warnings are %q, want %q", name, got, test.want)
		}
	}
}

func TestMisspeltProtectionIsRefused(t *testing.T) {
	namespace(t, "misspelt")
	apply := []string{"-n", "misspelt", "apply", "-f", "-"}
	ingress := func(key string) string {
		return "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: admin, annotations: {shoal.io/" + key + ": sso}}, " +
			"spec: {defaultBackend: {service: {name: admin, port: {number: 80}}}}}"
	}
	kubectlFails(t, ingress("logn"), []string{"shoal.io/logn is unknown", "write shoal.io/login"}, apply...)
	kubectl(t, ingress("login"), apply...)
	kubectlFails(t, ingress("Login"), []string{"write shoal.io/login"}, apply...)
	kubectlFails(t, ingress("shared_with"), []string{"write shoal.io/shared-with"}, apply...)
	kubectl(t, ingress("compres"), apply...)
}
