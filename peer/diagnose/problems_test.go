package diagnose

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/cputime"
	"shoal/internal/netreport"
	"shoal/internal/rules/nodehealth"
	"shoal/peer/diagnose/answer"
	"shoal/peer/health/alerts"
	"shoal/peer/state/feed"
	"shoal/runtime/stats"
)

// add names an object that was created an hour ago.
func add[T feed.Object](c cluster, kind, namespace, name string, o T) T {
	o.SetNamespace(namespace)
	o.SetName(name)
	o.SetUID(types.UID(kind + namespace + name))
	o.SetCreationTimestamp(begun)
	c[kinds[kind].Prefix+namespace+"/"+name] = o
	return o
}

func own(owner, o metav1.Object, kind string) {
	o.SetOwnerReferences([]metav1.OwnerReference{{Kind: kind, Name: owner.GetName(), UID: owner.GetUID(), Controller: new(true)}})
}

// site is a healthy Deployment behind a Service and an Ingress for NAME.example.
type site struct {
	deployment *appsv1.Deployment
	pods       []*corev1.Pod
	service    *corev1.Service
	slice      *discoveryv1.EndpointSlice
	ingress    *networkingv1.Ingress
}

func (c cluster) site(namespace, name string, nodes ...string) site {
	labels := map[string]string{"app": name}
	s := site{deployment: add(c, "Deployment", namespace, name, &appsv1.Deployment{})}
	s.deployment.Spec.Replicas, s.deployment.Spec.Template.Labels = new(int32(len(nodes))), labels
	set := add(c, "ReplicaSet", namespace, name+"-1", &appsv1.ReplicaSet{})
	own(s.deployment, set, "Deployment")
	s.service = add(c, kindService, namespace, name,
		&corev1.Service{Spec: corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80}}}})
	s.slice = add(c, "EndpointSlice", namespace, name, &discoveryv1.EndpointSlice{Ports: []discoveryv1.EndpointPort{{}}})
	s.slice.Labels = map[string]string{discoveryv1.LabelServiceName: name}
	for i, node := range nodes {
		pod := c.pod(namespace, fmt.Sprint(name, "-", i), node, "1Mi")
		own(set, pod, "ReplicaSet")
		pod.Labels, s.pods = labels, append(s.pods, pod)
		s.slice.Endpoints = append(s.slice.Endpoints, discoveryv1.Endpoint{NodeName: &node, TargetRef: &corev1.ObjectReference{Name: pod.Name}})
	}
	s.ingress = add(c, kindIngress, namespace, name, &networkingv1.Ingress{Spec: networkingv1.IngressSpec{
		Rules: []networkingv1.IngressRule{{Host: name + ".example", IngressRuleValue: networkingv1.IngressRuleValue{
			HTTP: &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{ingressPath("/", name)}},
		}}},
	}})
	s.ingress.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: "192.0.2.1"}}
	return s
}

func ingressPath(path, service string) networkingv1.HTTPIngressPath {
	return networkingv1.HTTPIngressPath{Path: path, Backend: networkingv1.IngressBackend{
		Service: &networkingv1.IngressServiceBackend{Name: service, Port: networkingv1.ServiceBackendPort{Number: 80}},
	}}
}

func (c cluster) warning(about Ref, uid types.UID, reason, message string) {
	add(c, "Event", about.Namespace, about.Name+reason, &corev1.Event{
		InvolvedObject: corev1.ObjectReference{Kind: about.Kind, Namespace: about.Namespace, Name: about.Name, UID: uid},
		Type:           corev1.EventTypeWarning, Reason: reason, Message: message, LastTimestamp: metav1.NewTime(now.Add(-time.Minute)),
	})
}

// job has finished some minutes ago, or is still running if result is empty.
func (c cluster) job(name string, result batchv1.JobConditionType, minutes time.Duration, owner *batchv1.CronJob) {
	job := add(c, "Job", "shop", name, &batchv1.Job{Status: batchv1.JobStatus{Failed: 2}})
	if result != "" {
		job.Status.Conditions = []batchv1.JobCondition{
			{Type: result, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(now.Add(-minutes * time.Minute))},
		}
	}
	if owner != nil {
		own(owner, job, "CronJob")
	}
}

// restarting makes a ready pod one whose container has ended three times, the last time after a run of the given length.
func restarting(pod *corev1.Pod, code int32, ran, ago time.Duration) {
	ended := now.Add(-ago)
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{
		Name: "main", RestartCount: 3, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(ended)}},
		LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
			ExitCode: code, StartedAt: metav1.NewTime(ended.Add(-ran)), FinishedAt: metav1.NewTime(ended),
		}},
	}}
}

// outline has a line per problem, with effects indented.
func outline(p *Snapshot) string {
	var lines []string
	for _, g := range alerts.Fold(p.Problems()) {
		lines = append(lines, g.Severity+" "+g.Summary)
		for _, effect := range g.Effects {
			lines = append(lines, "  "+effect.Summary)
		}
	}
	return strings.Join(lines, "\n")
}

func TestProblems(t *testing.T) {
	liveness := func(c cluster, s site) {
		for _, pod := range s.pods {
			pod.Spec.Containers[0].LivenessProbe = &corev1.Probe{PeriodSeconds: 10, FailureThreshold: 3}
			c.warning(refOf("Pod", pod), pod.UID, "Unhealthy", "Liveness probe failed: timeout")
		}
	}
	for name, test := range map[string]struct {
		change func(cluster, site)
		want   string
	}{
		"healthy": {func(cluster, site) {}, ""},
		"a wrong value of shoal.io/all-ports": {func(_ cluster, s site) {
			s.service.Annotations = map[string]string{"shoal.io/all-ports": "yes"}
		}, "info Service shop/web serves only the ports that it declares"},
		"warnings from before a fix": {func(c cluster, s site) {
			c.warning(refOf("Pod", s.pods[0]), s.pods[0].UID, "FailedMount", `secret "tls" not found`)
			c.warning(refOf(kindService, s.service), s.service.UID, "TargetPortNotFound", "no port")
			c.warning(Ref{Kind: "Pod", Namespace: "shop", Name: "gone"}, "gone", "Strange", "it was deleted")
		}, ""},
		"an extra name that is another Service's": {func(c cluster, s site) {
			c.site("shop", "db", "a")
			s.service.Annotations = map[string]string{"shoal.io/names": "web,web_1,db"}
		}, "info Service shop/web does not get its extra name db"},
		"a Service that keeps another address than it requests": {func(_ cluster, s site) {
			s.service.Spec.Type = corev1.ServiceTypeLoadBalancer
			s.service.Annotations = map[string]string{"metallb.io/loadBalancerIPs": "192.0.2.5", "shoal.io/node-addresses": "192.0.2.1"}
			s.service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
		}, "info Service shop/web does not have the requested address 192.0.2.5"},
		"warnings that no rule knows": {func(c cluster, s site) {
			c.warning(Ref{Kind: "Certificate", Namespace: "shop", Name: "tls"}, "tls", "Failed", "the order has failed")
			for _, pod := range s.pods {
				c.warning(refOf("Pod", pod), pod.UID, "DNSConfigForming", "too many nameservers")
			}
		}, "info Certificate shop/tls has the warning Failed\ninfo Deployment shop/web has the warning DNSConfigForming"},
		// https://github.com/mitodl/ol-infrastructure/pull/5496
		"a Job that succeeds after failed attempts": {func(c cluster, _ site) { c.job("migrate", batchv1.JobComplete, 5, nil) }, ""},
		"a CronJob whose next run is in progress": {func(c cluster, _ site) {
			cron := add(c, "CronJob", "shop", "report", &batchv1.CronJob{})
			c.job("report-1", batchv1.JobFailed, 9, cron)
			c.job("report-2", batchv1.JobFailed, 5, cron)
			c.job("report-3", "", 0, cron)
		}, "warning The last run of CronJob shop/report has failed"},
		"a CronJob that keeps no successful Job": {func(c cluster, _ site) {
			cron := add(c, "CronJob", "shop", "report", &batchv1.CronJob{Status: batchv1.CronJobStatus{LastSuccessfulTime: &metav1.Time{Time: now}}})
			c.job("report-1", batchv1.JobFailed, 5, cron)
		}, ""},
		"a liveness probe kills pods that are ready": {func(c cluster, s site) {
			liveness(c, s)
			restarting(s.pods[0], 0, 30*time.Second, 5*time.Second)
			restarting(s.pods[1], 137, 30*time.Second, 5*time.Second)
		}, "critical Deployment shop/web is restarted by its liveness probe"},
		"a container crashes before its liveness probe can kill it": {func(c cluster, s site) {
			liveness(c, s)
			restarting(s.pods[0], 1, 3*time.Second, 5*time.Second)
		}, "warning A pod of Deployment shop/web crashes: exit code 1"},
		"a container crashed until its database was up": {func(_ cluster, s site) { restarting(s.pods[0], 1, time.Second, 30*time.Second) }, ""},
		"a new pod starts slowly while others serve": {func(_ cluster, s site) {
			waits(s.pods[0], "ContainerCreating", "")
			s.pods[0].CreationTimestamp = metav1.NewTime(now.Add(-3 * time.Minute))
		}, ""},
		"pods wait for a dependency that never comes": {func(_ cluster, s site) {
			for _, pod := range s.pods {
				pod.Spec.NodeName, pod.Spec.SchedulingGates = "", []corev1.PodSchedulingGate{{Name: "shoal.io/after"}}
				pod.Status = corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{
					{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "waits for job/migrate, which does not exist"},
				}}
			}
		}, "critical Deployment shop/web waits for job/migrate, which does not exist"},
		"a CI pod of a custom controller has finished some of its steps": {func(c cluster, _ site) {
			pod := c.pod("shop", "build", "a", "1Mi")
			own(&metav1.ObjectMeta{Name: "build", UID: "run"}, pod, "TaskRun")
			pod.Spec.RestartPolicy, pod.Status.Conditions = corev1.RestartPolicyNever, nil
		}, ""},
		"two workloads miss one Secret": {func(c cluster, s site) {
			for _, pod := range append(c.site("shop", "api", "a", "b").pods[:1], s.pods[0]) {
				waits(pod, "CreateContainerConfigError", `secret "db" not found`)
			}
		}, "warning A pod of Deployment shop/api cannot start container main\n  A pod of Deployment shop/web cannot start container main"},
		"nodes are lost": {func(c cluster, _ site) {
			c.host("a", corev1.ConditionUnknown)
			c.host("b", corev1.ConditionTrue)
			c.host("c", corev1.ConditionTrue)
			c.site("shop", "db", "a")
			c.job("migrate", batchv1.JobFailed, 5, nil)
		}, `warning Node a is unreachable
  Ingress shop/db cannot serve http://db.example/
  Deployment shop/db is on the unreachable node a
  Service shop/db has no ready endpoints
  A pod of Deployment shop/web is on the unreachable node a
warning Job shop/migrate has failed`},
	} {
		c := cluster{}
		c.host("a", corev1.ConditionTrue)
		c.host("b", corev1.ConditionTrue)
		test.change(c, c.site("shop", "web", "a", "b"))
		if got := outline(c.snapshot()); got != test.want {
			t.Errorf("%s:\n%s\nwant:\n%s", name, got, test.want)
		}
	}
}

func TestAppOnANodeThatFailsTheNetworkCheckIsNotHealthy(t *testing.T) {
	c := cluster{}
	node := c.host("a", corev1.ConditionTrue)
	c.site("shop", "web", "a")
	message := netreport.Message([]netreport.Probe{{Problem: "clients cannot reach published ports", Fix: "fix the firewall"}})
	for _, status := range []corev1.ConditionStatus{corev1.ConditionFalse, corev1.ConditionTrue} {
		node.Status.Conditions = append(node.Status.Conditions[:1], corev1.NodeCondition{Type: netreport.Condition, Status: status, Message: message})
		fails := status == corev1.ConditionTrue
		for _, kind := range []string{"Deployment", "Service", "Ingress"} {
			x, _ := c.snapshot().Explain(Ref{Kind: kind, Namespace: "shop", Name: "web"})
			if x == nil || (x.Severity != Well) != fails || (x.Step == "Fix the firewall.") != fails {
				t.Errorf("%s, while the check fails is %t: %+v", kind, fails, x)
			}
		}
		routes := c.snapshot().Routes().Items
		if len(routes) == 0 || slices.ContainsFunc(routes, func(r Route) bool { return (r.Severity != Well) != fails }) {
			t.Errorf("while the check fails is %t, the routes are %+v", fails, routes)
		}
	}
}

func TestFailedNetworkCheckIsAProblemWithItsFix(t *testing.T) {
	c := cluster{}
	node := c.host("a", corev1.ConditionTrue)
	node.CreationTimestamp.Time = c.snapshot().At // a new node has no grace period for this
	message := netreport.Message([]netreport.Probe{{Problem: "pods cannot reach DNS", Fix: "open port 53"}})
	failing := corev1.NodeCondition{Type: netreport.Condition, Status: corev1.ConditionTrue, Message: message}
	node.Status.Conditions = append(node.Status.Conditions, failing)
	found := c.snapshot().Problems()
	if len(found) != 1 || found[0].Summary != "Node a fails the pod network check" || found[0].Detail != "Pods cannot reach DNS." ||
		found[0].Step != "Open port 53." {
		t.Errorf("%+v", found)
	}
}

func TestStaleSnapshotShowsDeadNodes(t *testing.T) {
	c := cluster{}
	c.host("a", corev1.ConditionTrue)
	c.host("b", corev1.ConditionTrue)
	c.site("shop", "web", "a", "b")
	p := c.snapshot().With(Observed{Stale: NewStale(nil, 0, []string{"b"})})
	o := p.Overview(Beside{})
	e, _ := p.Explain(Ref{Kind: "deploy", Namespace: "shop", Name: "web"})
	if o.Hosts[1].Severity != Away || o.Workloads[0].Ready != 1 || o.Lead != "1 of 2 pods are ready, on 1 node." || len(o.Notices) != 1 ||
		e.Stale == nil || e.Headline != "Node b is unreachable" || p.Routes().Items[0].Text != "1 of 2 endpoints are ready." {
		t.Errorf("%+v\n%+v\n%+v", o, e, p.Routes())
	}
}

func TestExplainSaysWhyAServiceIsPending(t *testing.T) {
	c := cluster{}
	s := c.site("shop", "web", "a")
	s.service.Spec.Type = corev1.ServiceTypeLoadBalancer
	about := refOf(kindService, s.service)
	check := func(want string) {
		t.Helper()
		if e, _ := c.snapshot().Explain(about); e == nil || !strings.Contains(e.Detail, want) {
			t.Errorf("%+v, want %q", e, want)
		}
	}
	c.warning(about, s.service.UID, "PortUnavailable", "The built-in gateway has port tcp/80 for Ingress blog/web")
	check("for Ingress blog/web")
	s.service.Annotations = map[string]string{"lbipam.cilium.io/ips": "192.0.2.5"}
	check("It requests 192.0.2.5 with lbipam.cilium.io/ips.")
	c.warning(about, s.service.UID, "RequestedAddressNotAssigned", "There is no IP pool")
	check("There is no IP pool.")
}

// Alerts suggest `peer why` for every object with a warning.
func TestExplainShowsTheWarningOfAnyKind(t *testing.T) {
	c := cluster{}
	certificate := Ref{Kind: "Certificate", Namespace: "shop", Name: "tls"}
	c.warning(certificate, "tls", "Failed", "the order has failed")
	e, _ := c.snapshot().Explain(Ref{Kind: "certificate", Namespace: "shop", Name: "tls"})
	if e == nil || e.About != certificate || e.Headline != "Certificate shop/tls has the warning Failed" || e.Detail != "the order has failed." {
		t.Errorf("an object with a warning: %+v", e)
	}
	if e, _ := c.snapshot().Explain(Ref{Kind: "certificate", Namespace: "shop", Name: "other"}); e != nil {
		t.Errorf("an object without a warning: %+v", e)
	}
}

func TestBuiltInDNSNeedsNoEndpoints(t *testing.T) {
	c := cluster{}
	s := add(c, kindService, "kube-system", "kube-dns", &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 53}}}})
	if route := c.snapshot().Routes().Items[0]; route.Severity != Well {
		t.Errorf("the built-in DNS Service: %+v", route)
	}
	if e, _ := c.snapshot().Explain(refOf(kindService, s)); e.Severity != Well {
		t.Errorf("the built-in DNS Service: %+v", e)
	}
	s.Spec.Selector = map[string]string{"app": "coredns"}
	if route := c.snapshot().Routes().Items[0]; route.Reason != reasonNoPods {
		t.Errorf("with a selector that matches no pods: %+v", route)
	}
}

func TestExplainURL(t *testing.T) {
	c := cluster{}
	c.host("a", corev1.ConditionTrue)
	s := c.site("shop", "web", "a")
	paths := s.ingress.Spec.Rules[0].HTTP
	paths.Paths = append(paths.Paths, ingressPath("/api", "gone"))
	c.site("shop", "any", "a").ingress.Spec.Rules[0].Host = "*.apps.example"
	for text, want := range map[string]string{
		"http://WEB.example./apis":          "Ingress shop/web serves http://web.example/",
		"me:hush@web.example/api/v1?k=hush": "Ingress shop/web routes to a Service that does not exist",
		"https://web.example":               "Ingress shop/web has no TLS for web.example",
		"http://x.apps.example/":            "Ingress shop/any serves http://*.apps.example/",
		"http://web.shop.svc.cluster.local": "Service shop/web is healthy: 1 of 1 endpoint is ready",
		"//web:8080":                        "Service shop/web has no port 8080",
		"http://other.example/":             "No Ingress, route or Service matches http://other.example/",
	} {
		address, err := answer.ParseURL(text)
		if err != nil {
			t.Fatal(err)
		}
		if e, _ := c.snapshot().ExplainURL(address, "shop"); e.Headline != want || strings.Contains(e.About.Name, "hush") {
			t.Errorf("%s: %+v", text, e)
		}
	}
	if at := c.snapshot().Overview(Beside{}).Workloads[1].At; len(at) != 1 {
		t.Errorf("the working addresses are %q", at)
	}
}

// TestProblemsKeepToRights: what a user may not list is neither shown nor called missing.
func TestProblemsKeepToRights(t *testing.T) {
	c := cluster{}
	c.host("a", corev1.ConditionTrue)
	c.site("shop", "web", "a")
	c.site("bank", "vault", "a").deployment.Spec.Template.Labels = map[string]string{"tier": "vault"}
	add(c, kindService, "shop", "lost", &corev1.Service{Spec: corev1.ServiceSpec{Selector: map[string]string{"tier": "vault"}}})
	add(c, kindClaim, "shop", "data", &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{StorageClassName: new("fast")}})
	whole := c.snapshot().With(Observed{Conditions: []alerts.Condition{alerts.Unreachable("hidden")}})
	all, _ := json.Marshal(whole.Problems())
	seen, _ := json.Marshal(whole.Within(func(_ *Kind, namespace string) bool { return namespace == "shop" }).Problems())
	for _, secret := range []string{"hidden", "bank/vault", "StorageClass fast does not exist"} {
		if !strings.Contains(string(all), secret) || strings.Contains(string(seen), secret) {
			t.Errorf("%q: an administrator gets\n%s\nand a user of one namespace\n%s", secret, all, seen)
		}
	}
	if !strings.Contains(string(seen), "selects no pods") || strings.Contains(string(seen), "bank") {
		t.Errorf("a user of one namespace gets %s", seen)
	}
}

// BenchmarkProblems is one round of the notifier in a cluster of 5,000 pods whose objects have changed since the last round. One Deployment in
// fifty is down. The notifier runs every 10 s, and only if a receiver is set.
func BenchmarkProblems(b *testing.B) {
	c := cluster{}
	for i := range 100 {
		c.host(fmt.Sprint("node-", i), corev1.ConditionTrue)
	}
	for i := range 1000 {
		node := fmt.Sprint("node-", i%100)
		if s := c.site(fmt.Sprint("team-", i/20), fmt.Sprint("app-", i), node, node, node, node, node); i%50 == 0 {
			s.slice.Endpoints = nil
			for _, pod := range s.pods {
				waits(pod, "ImagePullBackOff", "not found")
			}
		}
	}
	b.ReportAllocs()
	before := cputime.Used()
	for b.Loop() {
		if n := len(c.snapshot().Candidates()); n != 60 {
			b.Fatalf("%d problems", n)
		}
	}
	b.ReportMetric(100*(cputime.Used()-before).Seconds()/float64(b.N)/10, "%core")
}

// BenchmarkProblemsOfEveryPod is `peer status` in a cluster with 100,000 unschedulable pods without owners, each of which is a problem.
func BenchmarkProblemsOfEveryPod(b *testing.B) {
	const pods = 100_000
	c := cluster{}
	for i := range pods {
		c.pod(fmt.Sprint("team-", i%16), fmt.Sprint("pod-", i), "", "1Gi")
	}
	b.ReportAllocs()
	for b.Loop() {
		if n := len(c.snapshot().Problems()); n != pods {
			b.Fatalf("%d problems", n)
		}
	}
}

func TestUnhealthyNodeIsNamedWithItsCause(t *testing.T) {
	for _, want := range []struct {
		ready   corev1.ConditionStatus
		state   nodehealth.State
		summary string
	}{
		{corev1.ConditionTrue, "", "Node a is unhealthy: its disk does not respond"},
		{corev1.ConditionTrue, nodehealth.Degraded, "Node a is degraded: its disk does not respond"},
		{corev1.ConditionUnknown, nodehealth.Fenced, "Node a has failed: its disk does not respond"},
		{corev1.ConditionUnknown, nodehealth.Degraded, "Node a is unreachable"},
	} {
		c := cluster{}
		nodehealth.Verdict{State: want.state, Cause: nodehealth.DiskStalled}.Apply(c.host("a", want.ready), c.snapshot().At)
		c.site("shop", "web", "a")
		if roots := alerts.Fold(c.snapshot().Problems()); len(roots) != 1 || roots[0].Summary != want.summary {
			t.Errorf("%+v: the problems are %+v", want, roots)
		}
		for _, kind := range []string{"Deployment", "Service", "Ingress"} {
			if x, _ := c.snapshot().Explain(Ref{Kind: kind, Namespace: "shop", Name: "web"}); x.Headline != want.summary {
				t.Errorf("%+v: the %s is explained with %q", want, kind, x.Headline)
			}
		}
	}
}

func TestUnhealthyNodeExplainsWhatTheClusterDoes(t *testing.T) {
	for want, verdict := range map[string]nodehealth.Verdict{
		"No pod is moved, because only two nodes":    {Details: nodehealth.Details{Hold: nodehealth.HoldPair}},
		"left another node. It came with shop/web":   {Details: nodehealth.Details{Hold: nodehealth.HoldFollowed, Since: 1}},
		"is not fenced, because the cluster already": {State: nodehealth.Degraded, Details: nodehealth.Details{Hold: nodehealth.HoldLimit}},
		"Also, its disk is slow":                     {State: nodehealth.Degraded, Details: nodehealth.Details{Also: "DiskSlow"}},
		"so it still gets visitors":                  {State: nodehealth.Failed, Details: nodehealth.Details{Sole: true}},
	} {
		c := cluster{}
		verdict.Cause = nodehealth.PacketLoss
		verdict.Apply(c.host("a", corev1.ConditionTrue), c.snapshot().At)
		c.site("shop", "web", "a")
		if roots := alerts.Fold(c.snapshot().Problems()); len(roots) != 1 || !strings.Contains(roots[0].Detail, want) {
			t.Errorf("%+v: the problems are %+v", verdict, roots)
		}
	}
}

func TestSlowSyncsAreAnEffectOfAnUnhealthyDisk(t *testing.T) {
	syncs := alerts.New(alerts.DiskSlow, alerts.Object{Kind: "Node", Name: "a"})
	syncs.Subject = "a"
	for cause, want := range map[nodehealth.Cause]int{"": 1, nodehealth.DiskStalled: 1, nodehealth.TunnelDown: 2} {
		c := cluster{}
		nodehealth.Verdict{Cause: cause}.Apply(c.host("a", corev1.ConditionTrue), c.snapshot().At)
		snapshot := c.snapshot()
		snapshot.Conditions = []alerts.Condition{syncs}
		if roots := alerts.Fold(snapshot.Problems()); len(roots) != want {
			t.Errorf("with the cause %q, the problems are %+v", cause, roots)
		}
	}
}

func TestLackOfInodesIsNoLackOfSpace(t *testing.T) {
	c := cluster{}
	c.host("a", corev1.ConditionTrue).Status.Conditions = stats.Conditions(stats.Pressure{Disk: true, Inodes: true}, nil, c.snapshot().At)
	if found := c.snapshot().Problems(); len(found) != 1 || found[0].Summary != "Node a is low on inodes" {
		t.Errorf("%+v", found)
	}
}

func TestStaleSaysWhatHasStopped(t *testing.T) {
	for _, test := range []struct {
		lost      []uint64
		says, not string
	}{
		{[]uint64{2}, "in shard 2. Only the objects there cannot be changed, and are shown as last stored. Pods on reachable nodes", "frozen"},
		{[]uint64{0, 1}, "singleton pods may be frozen", "keep running"},
		{[]uint64{0, 1, 2}, "quorum is lost, so objects cannot be changed", "keep running"},
	} {
		if got := NewStale(test.lost, 3, nil).Message; !strings.Contains(got, test.says) || strings.Contains(got, test.not) {
			t.Errorf("without the shards %v: %s", test.lost, got)
		}
	}
}
