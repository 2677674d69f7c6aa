package controllers

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func portsPolicy(t *testing.T, spec string) *networkingv1.NetworkPolicy {
	t.Helper()
	p := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "p", UID: "1"}}
	if err := json.Unmarshal([]byte(spec), &p.Spec); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestMissingPorts(t *testing.T) {
	pod := func(app string, phase corev1.PodPhase, ports ...corev1.ContainerPort) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": app}}, Status: corev1.PodStatus{Phase: phase},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{}, {Ports: ports}}},
		}
	}
	pods := map[string][]*corev1.Pod{
		"shop": {pod("web", corev1.PodRunning, corev1.ContainerPort{Name: "http"}), pod("web", corev1.PodRunning), pod("job", corev1.PodSucceeded, corev1.ContainerPort{Name: "old"})},
		"dns":  {pod("dns", corev1.PodRunning, corev1.ContainerPort{Name: "dns", Protocol: corev1.ProtocolUDP})},
	}
	var namespaces []*corev1.Namespace
	for name := range pods {
		namespaces = append(namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"name": name}}})
	}
	for spec, want := range map[string]string{
		`{"podSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"ports": [{"port": "http"}, {"port": 80}]}]}`:                                 "", // one of them has it
		`{"podSelector": {}, "ingress": [{}, {"ports": [{"port": "htpp"}]}]}`:                                                                        `ingress rule 2 names the port "htpp" (TCP)`,
		`{"podSelector": {}, "ingress": [{"ports": [{"port": "http", "protocol": "UDP"}]}]}`:                                                         `"http" (UDP)`,
		`{"podSelector": {}, "ingress": [{"ports": [{"port": "old"}]}]}`:                                                                             `"old"`, // its pod has ended
		`{"podSelector": {"matchLabels": {"app": "later"}}, "ingress": [{"ports": [{"port": "http"}]}]}`:                                             "",
		`{"podSelector": {}, "egress": [{"ports": [{"port": "dns", "protocol": "UDP"}]}]}`:                                                           "",
		`{"podSelector": {}, "egress": [{"to": [{"podSelector": {}}], "ports": [{"port": "dns", "protocol": "UDP"}]}]}`:                              `egress rule 1 names the port "dns" (UDP)`,
		`{"podSelector": {}, "egress": [{"to": [{"namespaceSelector": {"matchLabels": {"name": "dns"}}}], "ports": [{"port": "dns"}]}]}`:             `"dns" (TCP)`,
		`{"podSelector": {}, "egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.0/8"}}], "ports": [{"port": "dns", "protocol": "UDP"}, {"port": 1}]}]}`: "",
	} {
		problems, names := missingPorts(portsPolicy(t, spec), namespaces, func(namespace string) []*corev1.Pod { return pods[namespace] })
		if got := strings.Join(problems, "; "); !names || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, want %q", spec, got, want)
		}
	}
}

// TestMissingPortsAreReportedOnce: only after warnAfter, and again only if the problem was fixed in between.
func TestMissingPortsAreReportedOnce(t *testing.T) {
	p := portsPolicy(t, `{"podSelector": {}, "ingress": [{"ports": [{"port": "http"}]}]}`)
	bare, right := &corev1.Pod{}, &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http"}}}}}}
	warnings, now, told := portWarnings{}, time.Now(), 0
	for i, step := range []struct {
		after time.Duration
		pod   *corev1.Pod
		told  int
		wait  time.Duration
	}{
		{0, bare, 0, warnAfter},
		{warnAfter / 2, bare, 0, warnAfter / 2},
		{warnAfter / 2, bare, 1, portsResync},
		{portsResync, bare, 1, portsResync},
		{portsResync, right, 1, portsResync},
		{portsResync, bare, 1, warnAfter},
		{warnAfter, bare, 2, portsResync},
	} {
		now = now.Add(step.after)
		wait := warnings.check([]*networkingv1.NetworkPolicy{p}, nil, func(string) []*corev1.Pod { return []*corev1.Pod{step.pod} }, now,
			func(*networkingv1.NetworkPolicy, string) { told++ })
		if told != step.told || wait != step.wait {
			t.Errorf("step %d: told %d times, looks again in %s; want %d, %s", i, told, wait, step.told, step.wait)
		}
	}
	if wait := warnings.check(nil, nil, nil, now, nil); wait != 0 || len(warnings) > 0 {
		t.Errorf("without policies it looks again in %s, and remembers %s", wait, fmt.Sprint(warnings))
	}
}
