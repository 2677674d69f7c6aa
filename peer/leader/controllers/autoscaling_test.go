package controllers_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/testkit/polling"
	"shoal/runtime/stats"
)

// used is the resource usage that the test nodes report to the metrics API.
var used = &usage{}

type usage struct {
	mu   sync.Mutex
	pods []stats.PodUse
}

// DialKubelet implements api.Nodes.
func (u *usage) DialKubelet(context.Context, string) (net.Conn, error) {
	return nil, errors.New("these nodes run nothing")
}

// Leases implements api.Nodes.
func (u *usage) Renewals(context.Context) (map[string]time.Time, error) { return nil, nil }

// Usage returns all pods for any node. The caller picks those that it expects there.
func (u *usage) Usage(_ context.Context, nodes []string) map[string]stats.Use {
	u.mu.Lock()
	defer u.mu.Unlock()
	answers := map[string]stats.Use{}
	for _, node := range nodes {
		answers[node] = stats.Use{At: time.Now(), Window: stats.UseInterval, Pods: u.pods}
	}
	return answers
}

func (u *usage) set(pod *corev1.Pod, cpu, memory string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	cores, bytes := resource.MustParse(cpu), resource.MustParse(memory)
	u.pods = append(u.pods, stats.PodUse{UID: string(pod.UID), At: time.Now(), Window: stats.UseInterval, Containers: []stats.ContainerUse{
		{Name: "c", Amount: stats.Amount{CPU: uint64(cores.MilliValue()) * 1e6, Memory: uint64(bytes.Value())}},
	}})
}

// autoscaled is a case of TestAutoscaling. Its pods request 100m and 100Mi each.
type autoscaled struct {
	replicas    int32
	cpu, memory string // what each pod uses
	metric      autoscalingv2.ResourceMetricSource
	container   string // the container that the metric selects; "" is the whole pod
	least       *int32 // minReplicas
	behavior    *autoscalingv2.HorizontalPodAutoscalerBehavior
	want        int32
	// current is the metric's average in the status; able and limited are reasons of conditions.
	current, able, limited string
}

func utilization(percent int32) autoscalingv2.ResourceMetricSource {
	return autoscalingv2.ResourceMetricSource{Name: corev1.ResourceCPU, Target: autoscalingv2.MetricTarget{
		Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &percent,
	}}
}

func average(name corev1.ResourceName, value string) autoscalingv2.ResourceMetricSource {
	return autoscalingv2.ResourceMetricSource{Name: name, Target: autoscalingv2.MetricTarget{
		Type: autoscalingv2.AverageValueMetricType, AverageValue: new(resource.MustParse(value)),
	}}
}

func policy(kind autoscalingv2.HPAScalingPolicyType, value int32) *autoscalingv2.HPAScalingRules {
	return &autoscalingv2.HPAScalingRules{
		StabilizationWindowSeconds: new(int32(0)), Policies: []autoscalingv2.HPAScalingPolicy{{Type: kind, Value: value, PeriodSeconds: 60}},
	}
}

// TestAutoscaling scales Deployments on CPU and memory metrics, with behavior policies and stabilization windows. All cases wait together, because
// the autoscaler runs only every 15 seconds.
func TestAutoscaling(t *testing.T) {
	down := func(rules *autoscalingv2.HPAScalingRules) *autoscalingv2.HorizontalPodAutoscalerBehavior {
		return &autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleDown: rules}
	}
	up := func(rules *autoscalingv2.HPAScalingRules) *autoscalingv2.HorizontalPodAutoscalerBehavior {
		return &autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleUp: rules}
	}
	decided := map[string]func(t *testing.T){}
	for name, c := range map[string]autoscaled{
		"cpu-utilization":  {replicas: 2, cpu: "150m", memory: "1Mi", metric: utilization(100), want: 3, current: "150m", able: "SucceededRescale", limited: "DesiredWithinRange"},
		"cpu-value":        {replicas: 2, cpu: "150m", memory: "1Mi", metric: average(corev1.ResourceCPU, "100m"), want: 3, current: "150m", able: "SucceededRescale", limited: "DesiredWithinRange"},
		"memory-value":     {replicas: 2, cpu: "1m", memory: "100Mi", metric: average(corev1.ResourceMemory, "50Mi"), want: 4, current: "100Mi", able: "SucceededRescale", limited: "DesiredWithinRange"},
		"within-tolerance": {replicas: 2, cpu: "105m", memory: "1Mi", metric: utilization(100), want: 2, current: "105m", able: "ReadyForNewScale", limited: "DesiredWithinRange"},
		"up-by-pods": {replicas: 2, cpu: "400m", memory: "1Mi", metric: utilization(100), behavior: up(policy(autoscalingv2.PodsScalingPolicy, 1)),
			want: 3, current: "400m", able: "SucceededRescale", limited: "ScaleUpLimit"},
		"container-alone": {replicas: 2, cpu: "150m", memory: "1Mi", metric: utilization(100), container: "c", want: 3, current: "150m", able: "SucceededRescale", limited: "DesiredWithinRange"},
		"up-by-the-least": {replicas: 2, cpu: "400m", memory: "1Mi", metric: utilization(100), want: 3, current: "400m", able: "SucceededRescale", limited: "ScaleUpLimit",
			behavior: up(&autoscalingv2.HPAScalingRules{SelectPolicy: new(autoscalingv2.MinChangePolicySelect),
				Policies: []autoscalingv2.HPAScalingPolicy{
					{Type: autoscalingv2.PodsScalingPolicy, Value: 1, PeriodSeconds: 60},
					{Type: autoscalingv2.PercentScalingPolicy, Value: 100, PeriodSeconds: 60},
				}})},
		"own-tolerance": {replicas: 2, cpu: "150m", memory: "1Mi", metric: utilization(100), want: 2, current: "150m", able: "ReadyForNewScale", limited: "DesiredWithinRange",
			behavior: up(&autoscalingv2.HPAScalingRules{Tolerance: new(resource.MustParse("0.6"))})},
		"at-least-min": {replicas: 4, cpu: "1m", memory: "1Mi", metric: utilization(100), least: new(int32(3)),
			behavior: down(&autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: new(int32(0))}),
			want:     3, current: "1m", able: "SucceededRescale", limited: "TooFewReplicas"},
		"at-most-max": {replicas: 2, cpu: "2", memory: "1Mi", metric: utilization(100), behavior: up(policy(autoscalingv2.PodsScalingPolicy, 100)),
			want: 10, current: "2", able: "SucceededRescale", limited: "TooManyReplicas"},
		"down-waits": {replicas: 4, cpu: "1m", memory: "1Mi", metric: utilization(100), want: 4, current: "1m", able: "ScaleDownStabilized", limited: "DesiredWithinRange"},
		"down-by-half": {replicas: 4, cpu: "1m", memory: "1Mi", metric: utilization(100), behavior: down(policy(autoscalingv2.PercentScalingPolicy, 50)),
			want: 2, current: "1m", able: "SucceededRescale", limited: "ScaleDownLimit"},
		"down-disabled": {replicas: 4, cpu: "1m", memory: "1Mi", metric: utilization(100), want: 4, current: "1m", able: "ReadyForNewScale", limited: "ScaleDownLimit",
			behavior: down(&autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: new(int32(0)),
				SelectPolicy: new(autoscalingv2.DisabledPolicySelect)})},
	} {
		decided[name] = c.scale(t, "scaled-"+name)
	}
	for name, rightly := range decided {
		t.Run(name, rightly)
	}
}

// scale sets up the case, and returns a function that checks the autoscaler's decision.
func (c autoscaled) scale(t *testing.T, ns string) (judge func(t *testing.T)) {
	namespace(t, ns)
	pods := c.run(t, ns)
	metric := autoscalingv2.MetricSpec{Type: autoscalingv2.ResourceMetricSourceType, Resource: &c.metric}
	if c.container != "" {
		metric = autoscalingv2.MetricSpec{Type: autoscalingv2.ContainerResourceMetricSourceType, ContainerResource: &autoscalingv2.ContainerResourceMetricSource{
			Name: c.metric.Name, Target: c.metric.Target, Container: c.container,
		}}
	}
	hpas := client.AutoscalingV2().HorizontalPodAutoscalers(ns)
	must(hpas.Create(t.Context(), &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
		ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "web"},
		MinReplicas:    c.least, MaxReplicas: 10, Metrics: []autoscalingv2.MetricSpec{metric}, Behavior: c.behavior,
	}}, metav1.CreateOptions{}))(t)
	// The metrics appear only after one attempt without them. Otherwise the autoscaler could decide before it has seen all pods running.
	polling.Soon(t, "the autoscaler looks for figures", func(context.Context) error {
		hpa := must(hpas.Get(t.Context(), "web", metav1.GetOptions{}))(t)
		if reason := reasonOf(hpa, autoscalingv2.ScalingActive); !strings.HasPrefix(reason, "FailedGet") {
			return fmt.Errorf("it says %q", reason)
		}
		return nil
	})
	for _, pod := range pods {
		used.set(pod, c.cpu, c.memory)
	}
	return func(t *testing.T) { c.judge(t, ns, metric.Type) }
}

func (c autoscaled) judge(t *testing.T, ns string, kind autoscalingv2.MetricSourceType) {
	hpas := client.AutoscalingV2().HorizontalPodAutoscalers(ns)
	var hpa *autoscalingv2.HorizontalPodAutoscaler
	polling.Soon(t, "something is decided", func(context.Context) error {
		hpa = must(hpas.Get(t.Context(), "web", metav1.GetOptions{}))(t)
		if reasonOf(hpa, autoscalingv2.ScalingLimited) == "" {
			return fmt.Errorf("status %+v", hpa.Status)
		}
		return nil
	})
	s := hpa.Status
	if s.DesiredReplicas != c.want || s.CurrentReplicas != c.replicas || ptr.Deref(s.ObservedGeneration, 0) != hpa.Generation || (s.LastScaleTime != nil) != (c.want != c.replicas) {
		t.Errorf("status %+v, want %d replicas", s, c.want)
	}
	if able, active, limited := reasonOf(hpa, autoscalingv2.AbleToScale), reasonOf(hpa, autoscalingv2.ScalingActive), reasonOf(hpa, autoscalingv2.ScalingLimited); able != c.able || active != "ValidMetricFound" || limited != c.limited {
		t.Errorf("conditions %s, %s, %s", able, active, limited)
	}
	if len(s.CurrentMetrics) != 1 {
		t.Fatalf("metrics %+v", s.CurrentMetrics)
	}
	var name corev1.ResourceName
	var current autoscalingv2.MetricValueStatus
	if of := s.CurrentMetrics[0].ContainerResource; c.container != "" && of != nil && of.Container == c.container {
		name, current = of.Name, of.Current
	} else if of := s.CurrentMetrics[0].Resource; c.container == "" && of != nil {
		name, current = of.Name, of.Current
	}
	if name != c.metric.Name || current.AverageValue.Cmp(resource.MustParse(c.current)) != 0 || s.CurrentMetrics[0].Type != kind {
		t.Errorf("metrics %+v", s.CurrentMetrics)
	}
	target := must(client.AppsV1().Deployments(ns).Get(t.Context(), "web", metav1.GetOptions{}))(t)
	if *target.Spec.Replicas != c.want {
		t.Errorf("the Deployment has %d replicas", *target.Spec.Replicas)
	}
}

// run creates a Deployment whose pods appear to have run for a while.
func (c autoscaled) run(t *testing.T, ns string) (pods []*corev1.Pod) {
	labels := map[string]string{"app": "web"}
	requests := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m"), corev1.ResourceMemory: resource.MustParse("100Mi")}
	spec := corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "c", Resources: corev1.ResourceRequirements{Requests: requests}}}}
	d := must(client.AppsV1().Deployments(ns).Create(t.Context(), &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: appsv1.DeploymentSpec{
		Replicas: &c.replicas, Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: spec},
	}}, metav1.CreateOptions{}))(t)
	d.Status.Replicas = c.replicas
	must(client.AppsV1().Deployments(ns).UpdateStatus(t.Context(), d, metav1.UpdateOptions{}))(t)
	since := metav1.NewTime(time.Now().Add(-time.Hour))
	for i := range c.replicas {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("web-", i), Labels: labels}, Spec: *spec.DeepCopy()}
		p.Spec.NodeName = "some-node"
		p = must(client.CoreV1().Pods(ns).Create(t.Context(), p, metav1.CreateOptions{}))(t)
		p.Status.Phase, p.Status.StartTime = corev1.PodRunning, &since
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: since}}
		pods = append(pods, must(client.CoreV1().Pods(ns).UpdateStatus(t.Context(), p, metav1.UpdateOptions{}))(t))
	}
	return pods
}

func reasonOf(hpa *autoscalingv2.HorizontalPodAutoscaler, kind autoscalingv2.HorizontalPodAutoscalerConditionType) string {
	for _, condition := range hpa.Status.Conditions {
		if condition.Type == kind {
			return condition.Reason
		}
	}
	return ""
}
