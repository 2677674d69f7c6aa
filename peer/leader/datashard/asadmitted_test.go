package datashard

import (
	"context"
	"fmt"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestPodsArePlacedAsAdmitted: defaulting, admission and the pod strategy add fields that scheduling reads. A pod that is created and placed in one
// transaction must fit its node as it is stored, and not only as its template describes it.
func TestPodsArePlacedAsAdmitted(t *testing.T) {
	cpu := func(amount string) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(amount)}
	}
	for name, c := range map[string]struct {
		prepare func(t *testing.T, f *fixture, namespace string)
		spec    func(*corev1.PodSpec)
	}{
		"requests come from limits": {nil, func(s *corev1.PodSpec) { s.Containers[0].Resources.Limits = cpu("600m") }},
		"ports come from the host network": {nil, func(s *corev1.PodSpec) {
			s.HostNetwork, s.Containers[0].Ports = true, []corev1.ContainerPort{{ContainerPort: 8080}}
		}},
		"requests come from a limit range": {func(t *testing.T, f *fixture, namespace string) {
			_, err := f.client.CoreV1().LimitRanges(namespace).Create(t.Context(), &corev1.LimitRange{ObjectMeta: metav1.ObjectMeta{Name: "usual"}, Spec: corev1.LimitRangeSpec{
				Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, DefaultRequest: cpu("600m")}},
			}}, metav1.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
		}, func(*corev1.PodSpec) {}},
		"overhead comes from a runtime class": {func(t *testing.T, f *fixture, _ string) {
			class := &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "heavy"}, Handler: "runc", Overhead: &nodev1.Overhead{PodFixed: cpu("600m")}}
			if _, err := f.client.NodeV1().RuntimeClasses().Create(t.Context(), class, metav1.CreateOptions{}); err != nil {
				t.Fatal(err)
			}
		}, func(s *corev1.PodSpec) { s.RuntimeClassName = new("heavy") }},
	} {
		t.Run(name, func(t *testing.T) {
			node := "small-" + strings.ReplaceAll(name, " ", "-")
			f := newFixture(t, map[string]string{node: "1"})
			namespace := f.namespace(t)
			if c.prepare != nil {
				c.prepare(t, f, namespace)
			}
			template := appTemplate()
			template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: node} // keeps the pods of other tests off this node
			c.spec(&template.Spec)
			_, err := f.client.AppsV1().Deployments(namespace).Create(t.Context(), &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: appsv1.DeploymentSpec{
				Replicas: new(int32(3)), Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template,
			}}, metav1.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
			await(t, func() string {
				bound, told := 0, 0
				for _, pod := range f.pods(t, namespace) {
					if pod.Spec.NodeName != "" {
						bound++
					}
					if len(pod.Status.Conditions) > 0 && pod.Status.Conditions[0].Reason == corev1.PodReasonUnschedulable {
						told++
					}
				}
				if bound > 1 {
					t.Fatalf("%d pods are on a node that has room for one", bound)
				}
				if bound != 1 || told != 2 {
					return fmt.Sprintf("%d pods are bound and %d say why not, want 1 and 2: %s", bound, told, asJSON(t, f.pods(t, namespace)))
				}
				return ""
			})
		})
	}
}

// TestTemplatesMayNameANode: whatever admission adds, pods stay on the node that their template names.
func TestTemplatesMayNameANode(t *testing.T) {
	f := newFixture(t, map[string]string{"node-other": "4"})
	namespace := f.namespace(t)
	limits := []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, DefaultRequest: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("1m")}}}
	_, err := f.client.CoreV1().LimitRanges(namespace).Create(t.Context(), &corev1.LimitRange{ObjectMeta: metav1.ObjectMeta{Name: "usual"}, Spec: corev1.LimitRangeSpec{Limits: limits}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	template := appTemplate()
	template.Spec.NodeName = "node-named"
	_, err = f.client.AppsV1().ReplicaSets(namespace).Create(t.Context(), &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: appsv1.ReplicaSetSpec{
		Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template,
	}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	await(t, func() string {
		pods := f.pods(t, namespace)
		if len(pods) == 0 {
			return "there is no pod"
		}
		if pods[0].Spec.NodeName != "node-named" {
			t.Fatalf("the pod is on %q", pods[0].Spec.NodeName)
		}
		return ""
	})
}

// TestPoliciesSeePodsWithoutNodes: a policy that forbids spec.nodeName must not refuse the pods that a leader creates already bound.
func TestPoliciesSeePodsWithoutNodes(t *testing.T) {
	f := newFixture(t, map[string]string{"node-policy": "4"})
	namespace := f.namespace(t)
	policies := f.client.AdmissionregistrationV1()
	policy := &admissionv1.ValidatingAdmissionPolicy{ObjectMeta: metav1.ObjectMeta{Name: "no-node"}, Spec: admissionv1.ValidatingAdmissionPolicySpec{
		MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{RuleWithOperations: admissionv1.RuleWithOperations{
			Operations: []admissionv1.OperationType{admissionv1.Create},
			Rule:       admissionv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}},
		}}}},
		Validations: []admissionv1.Validation{{Expression: "!has(object.spec.nodeName)"}},
	}}
	if _, err := policies.ValidatingAdmissionPolicies().Create(t.Context(), policy, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = policies.ValidatingAdmissionPolicies().Delete(context.Background(), "no-node", metav1.DeleteOptions{})
	})
	binding := &admissionv1.ValidatingAdmissionPolicyBinding{ObjectMeta: metav1.ObjectMeta{Name: "no-node"}, Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
		PolicyName: "no-node", ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
		MatchResources: &admissionv1.MatchResources{NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: namespace}}},
	}}
	if _, err := policies.ValidatingAdmissionPolicyBindings().Create(t.Context(), binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = policies.ValidatingAdmissionPolicyBindings().Delete(context.Background(), "no-node", metav1.DeleteOptions{})
	})
	await(t, func() string { // until the policy is enforced
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: "own-"}, Spec: appTemplate().Spec}
		pod.Spec.NodeName = "node-policy"
		_, err := f.client.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil {
			return "a pod that names its node is still let through"
		}
		return ""
	})
	f.deploy(t, namespace, 2, "100m")
	await(t, func() string {
		bound := 0
		for _, pod := range f.pods(t, namespace) {
			if pod.Spec.NodeName != "" {
				bound++
			}
		}
		if bound != 2 {
			return fmt.Sprintf("%d pods are bound, want 2", bound)
		}
		return ""
	})
}
