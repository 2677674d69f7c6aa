package diagnose

import (
	"encoding/json"
	"fmt"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/mesh/gateway/traffic"
	"shoal/peer/diagnose/answer"
	"shoal/peer/health/alerts"
	"shoal/peer/wire/releaseapi"
)

// shop is a healthy Compose project whose service web depends on db.
type shop struct {
	cluster
	Observed
	web, db site
	pod     *corev1.Pod
}

func newShop() *shop {
	p := &shop{cluster: cluster{}}
	p.host("a", corev1.ConditionTrue)
	p.web = p.site("shop", "web", "a")
	p.db = p.site("shop", "db", "a")
	delete(p.cluster, kinds[kindIngress].Prefix+"shop/db")
	for _, s := range []site{p.web, p.db} {
		s.pods[0].Labels[composepod.ServiceLabel] = s.deployment.Name // the template and the selector share the map
		s.deployment.Labels = s.pods[0].Labels
		s.ingress.Labels = s.pods[0].Labels
	}
	p.web.deployment.Annotations = map[string]string{annotations.After: "deployment/db"}
	p.pod = p.web.pods[0]
	p.pod.Status.PodIPs = []corev1.PodIP{{IP: "10.42.0.1"}}
	return p
}

func (p *shop) observed() *Snapshot { return p.snapshot().With(p.Observed) }

func (p *shop) why(target string) *Explanation {
	if address, err := answer.ParseURL(target); err == nil && strings.Contains(target, ":") {
		x, _ := p.observed().ExplainURL(address, "shop")
		return x
	}
	x, _ := p.observed().Explain(Ref{Namespace: "shop", Name: target})
	return x
}

func (p *shop) listens(addresses ...string) {
	p.Backends.Listeners = map[string][]netip.AddrPort{string(p.pod.UID): nil}
	for _, address := range addresses {
		p.Backends.Listeners[string(p.pod.UID)] = append(p.Backends.Listeners[string(p.pod.UID)], netip.MustParseAddrPort(address))
	}
}

// failsProbe gives the pod a health check, or without a script the probe of a URL on port 8000.
func (p *shop) failsProbe(script, message string) {
	c := &p.pod.Spec.Containers[0]
	c.ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(8000)}}}
	if script != "" {
		c.ReadinessProbe.ProbeHandler = corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"/bin/sh", "-c", script}}}
		c.StartupProbe = &corev1.Probe{ProbeHandler: c.ReadinessProbe.ProbeHandler, PeriodSeconds: 1, FailureThreshold: math.MaxInt32}
	}
	p.pod.Status.Conditions = nil
	p.pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
	p.warn(p.pod, "Unhealthy", "Readiness probe failed: "+message)
}

// publishes has a published port for each target, from 8101 on.
func (p *shop) publishes(targets ...int32) {
	s := add(p.cluster, kindService, "shop", "web-public", &corev1.Service{Spec: corev1.ServiceSpec{Selector: p.pod.Labels}})
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	for i, target := range targets {
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Port: 8101 + int32(i), TargetPort: intstr.FromInt32(target)})
	}
	add(p.cluster, "EndpointSlice", "shop", "web-public", p.web.slice.DeepCopy()).Labels = map[string]string{"kubernetes.io/service-name": s.Name}
}

func (p *shop) exits(code int32, reason, message string) {
	waits(p.pod, "CrashLoopBackOff", "")
	end := &corev1.ContainerStateTerminated{ExitCode: code, Reason: reason, Message: message}
	p.pod.Status.ContainerStatuses[0].LastTerminationState.Terminated = end
}

func (p *shop) unscheduled(message string) {
	p.pod.Spec.NodeName = ""
	p.pod.Status = corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: message}}}
}

func (p *shop) answers(errors, responses uint64, age time.Duration) {
	p.Backends.ServerErrors = []traffic.ServerErrors{
		{Backend: "shop/web:80", Endpoint: "10.42.0.1:80", Errors: errors, Responses: responses, Age: age},
	}
}

func TestComposeKeys(t *testing.T) {
	const refused = "dial tcp 10.42.0.1:8000: connect: connection refused"
	for name, test := range map[string]struct {
		change             func(*shop)
		reason, cause, key string
	}{
		"the port of a URL": {func(p *shop) {
			p.failsProbe("", refused)
			p.listens("0.0.0.0:3000", "[::]:3000", "127.0.0.1:9229")
		}, "ReadinessProbeFailed", "listens on 3000, not on 8000", "x-shoal.port"},
		"the sockets of the event": {
			func(p *shop) { p.failsProbe("", refused+"; the pod listens on [::]:3000") }, "ReadinessProbeFailed", "3000, not on 8000", "x-shoal.port",
		},
		"the port of a Traefik label": {func(p *shop) {
			p.failsProbe("", refused+"; the pod listens on [::]:3000")
			p.web.ingress.Name = "web-site-1"
		}, "ReadinessProbeFailed", "3000, not on 8000", "labels"},
		"loopback behind a health check": {func(p *shop) {
			p.failsProbe("true", refused+"; the pod listens on 127.0.0.1:8000")
			p.pod.Annotations = map[string]string{annotations.ReadyPort: "8000"}
		}, "ReadinessProbeFailed", "listens only on loopback (127.0.0.1:8000)", "command"},
		"the port of a health check": {
			func(p *shop) {
				p.failsProbe("wget http://localhost:8000/", "refused; the pod listens on 0.0.0.0:3000")
			},
			"ReadinessProbeFailed", "listens on 3000, not on 8000", "healthcheck.test",
		},
		// https://github.com/wallabag/docker/issues/407
		"localhost is ::1": {
			func(p *shop) {
				p.failsProbe("wget http://localhost/api", "Connection refused; the pod listens on 0.0.0.0:80")
			},
			"ReadinessProbeFailed", "listens only on IPv4", "healthcheck.test",
		},
		// https://github.com/BetterBahn/betterbahn/issues/154
		"the server binds its hostname": {
			func(p *shop) {
				p.failsProbe("curl -f http://localhost:3000 || exit 1", "7; the pod listens on 10.42.0.1:3000")
			},
			"ReadinessProbeFailed", "listens only on 10.42.0.1:3000", "command",
		},
		"no curl": {
			func(p *shop) { p.failsProbe("curl localhost", "sh: curl: not found") }, "ReadinessProbeFailed", "has no curl", "healthcheck.test",
		},
		"a wrong path": {
			func(p *shop) { p.failsProbe("wget localhost:80/x", "404; the pod listens on 0.0.0.0:80") },
			"ReadinessProbeFailed", "fails its health check", "healthcheck.test",
		},
		"a published port": {func(p *shop) {
			p.publishes(8000)
			p.listens("0.0.0.0:3000")
		}, "WrongPort", "listens on 3000, not on 8000", "ports"},
		"a port of the node on loopback": {func(p *shop) {
			p.pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8101}}
			p.listens("127.0.0.1:80")
		}, "LoopbackOnly", "only on loopback", "command"},
		"memory": {func(p *shop) {
			p.exits(137, oomKilled, "")
			p.pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{"memory": resource.MustParse("16Mi")}
		}, oomKilled, "limit of 16Mi", "mem_limit"},
		"no limit": {func(p *shop) { p.exits(137, oomKilled, "") }, oomKilled, "OOMKilled", "mem_reservation"},
		"a crash":  {func(p *shop) { p.exits(1, "Error", "") }, "CrashLoopBackOff", "exit code 1", "environment"},
		"a daemon": {func(p *shop) { p.exits(0, "Completed", "") }, "CrashLoopBackOff", "exits with code 0", "command"},
		"a typo":   {func(p *shop) { p.exits(128, "StartError", `exec: "adduser": not found`) }, "StartError", "be started", "command"},
		"a user":   {func(p *shop) { waits(p.pod, "CreateContainerError", "no user app") }, "CreateContainerError", "cannot start", "user"},
		"a tag":    {func(p *shop) { waits(p.pod, "ErrImagePull", "") }, "ErrImagePull", "cannot pull", "image"},
		"too big":  {func(p *shop) { p.unscheduled("1 Insufficient memory") }, "FailedScheduling", "fits on no node", "mem_reservation"},
		"a dependency": {func(p *shop) {
			p.unscheduled("waits for deployment/db to be ready")
			p.pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: annotations.After}}
		}, "SchedulingGated", "waits for db to be ready", "depends_on"},
		"errors": {func(p *shop) { p.answers(30, 30, 0) }, "ServerErrors", "answers 30 of its last 30 requests with a 5xx error", ""},
	} {
		p := newShop()
		test.change(p)
		x := p.why("web")
		key := "services.web." + test.key
		if test.key == "" { // the step only gives an example
			key = ""
		}
		if !strings.HasPrefix(x.Headline, "Compose service shop/web ") || !strings.Contains(x.Headline, test.cause) || x.Reason != test.reason ||
			x.Key != key || x.Service != "web" || strings.Contains(x.Step, "probe") {
			t.Errorf("%s: %s (%s). %s", name, x.Headline, x.Reason, x.Step)
		}
		listed := p.observed().Problems()
		if len(listed) == 0 || listed[0].Summary != x.Headline || listed[0].Step != x.Step {
			t.Errorf("%s: the problems differ from peer why: %+v", name, listed)
		}
	}
}

func TestServiceBeforeItsFirstHealthCheck(t *testing.T) {
	p := newShop()
	probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"check"}}}, PeriodSeconds: 120}
	p.pod.Spec.Containers[0].StartupProbe, p.pod.Spec.Containers[0].ReadinessProbe = probe, probe
	running := &corev1.ContainerStateRunning{}
	running.StartedAt.Time = p.snapshot().At.Add(-time.Minute)
	p.pod.Status.Conditions = nil
	p.pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: p.pod.Spec.Containers[0].Name, State: corev1.ContainerState{Running: running}}}
	if d := p.snapshot().starting(p.pod); d.reason != "waits for its first health check" || !strings.Contains(d.detail, "2m0s after its start") {
		t.Errorf("it %s. %s", d.reason, d.detail)
	}
}

func TestComposeVolumeNamesItsKey(t *testing.T) {
	for source, want := range map[string]string{"volume my_rows": "volumes.my_rows.x-shoal.size", "path ./up": "x-shoal.volumes.size"} {
		p := newShop()
		claim := add(p.cluster, kindClaim, "shop", "rows", &corev1.PersistentVolumeClaim{Status: corev1.PersistentVolumeClaimStatus{Phase: "Bound"}})
		claim.Labels = map[string]string{composepod.ProjectLabel: "shop"}
		claim.Annotations = map[string]string{releaseapi.ClaimSourceAnnotation: source}
		p.Conditions = []alerts.Condition{{Alert: alerts.VolumeNearlyFull, Namespace: "shop", Subject: "rows", Step: "Raise the claim's request."}}
		if step := p.observed().Problems()[0].Step; !strings.Contains(step, " "+want+" ") {
			t.Errorf("%s: %s", source, step)
		}
	}
}

func TestOneClosedPortAmongOthersIsNoProblem(t *testing.T) {
	p := newShop()
	p.publishes(80, 9229)
	p.listens("0.0.0.0:80")
	if inspected := p.snapshot().Inspected(nil); len(inspected) != 1 || inspected[0] != p.pod {
		t.Errorf("%d pods are inspected", len(inspected))
	}
	if got := outline(p.observed()); got != "" || p.why("192.0.2.1:8101").Severity != Well {
		t.Errorf("the open port: %s", got)
	}
	if x := p.why("192.0.2.1:8102"); !strings.HasSuffix(x.Headline, "listens on 80, not on 9229") {
		t.Errorf("the closed port: %s", x.Headline)
	}
}

func TestFailingSiteIsNowhereHealthy(t *testing.T) {
	p := newShop()
	p.answers(29, 30, time.Second)
	if x := p.why("http://web.example/"); x.Severity != Fails || x.Reason != "ServerErrors" || x.Crash == nil || x.Pod != p.pod.Name {
		t.Errorf("%+v", x)
	}
	seen := p.observed()
	if app := seen.App("shop", "", seen); app.Severity != Fails || app.URLs[0].Severity != Fails || app.Services[1].Severity != Fails {
		t.Errorf("%+v", app)
	}
	other := seen.Within(func(_ *Kind, namespace string) bool { return namespace == "bank" })
	if text, _ := json.Marshal([]any{other.Problems(), other.Routes()}); strings.Contains(string(text), "shop") {
		t.Errorf("a user of another namespace: %s", text)
	}
	p.pod.Status.PodIPs[0].IP = "10.42.0.2"
	if x := p.why("http://web.example/"); x.Severity != Well {
		t.Errorf("the errors of a replaced pod: %s", x.Headline)
	}
}

func TestOnlyLastingErrorsNotify(t *testing.T) {
	for name, test := range map[string]struct {
		errors, responses uint64
		burst, notifies   bool
	}{
		"an outage": {30, 30, false, true}, "a scanner's few errors": {9, 9, false, false}, "a scanner's burst": {500, 500, true, false},
		"a scanner among visitors": {40, 200, false, false},
	} {
		var watch alerts.Watch
		notified := false
		for passed := time.Duration(0); passed < 10*time.Minute; passed += 15 * time.Second {
			p := newShop()
			p.answers(test.errors, test.responses, map[bool]time.Duration{true: passed}[test.burst])
			watch.See(alerts.Observation{Conditions: p.observed().Candidates()}, now.Add(passed))
			news, _ := watch.News(nil, now.Add(passed))
			notified = notified || len(news.Firing) > 0 && news.Firing[0].Alert == "ShoalSiteFailing"
		}
		if notified != test.notifies {
			t.Errorf("%s: notified: %t", name, notified)
		}
	}
}

func TestBrokenDependency(t *testing.T) {
	p := newShop()
	p.db.deployment.Annotations = map[string]string{annotations.After: "deployment/web"} // a cycle
	waits(p.db.pods[0], "ErrImagePull", "")
	const cause = "critical Compose service shop/db cannot pull the image web:1\n  Compose service shop/web "
	if got := outline(p.observed()); got != cause+"depends on db, which is down" {
		t.Error(got)
	}
	if x := p.why("http://web.example/"); x.Key != "services.db.image" || x.Severity != Fails {
		t.Errorf("%+v", x)
	}
	p.answers(30, 30, 0)
	if got := outline(p.observed()); !strings.HasPrefix(got, cause+"answers 30") {
		t.Error(got)
	}
	p.answers(0, 0, 0)
	p.web.deployment.Annotations[annotations.After] += ":optional"
	if x := p.why("web"); x.Severity != Well {
		t.Errorf("an optional dependency: %s", x.Headline)
	}
}

func TestHealthCheckThatFailsLaterIsAProblem(t *testing.T) {
	for started, want := range map[bool]int{false: 0, true: 1} {
		p := newShop()
		p.failsProbe("pg_isready", "no response")
		p.pod.CreationTimestamp = metav1.NewTime(now.Add(-3 * time.Minute))
		p.pod.Status.ContainerStatuses[0].Started = &started
		if got := len(alerts.Fold(p.observed().Problems())); got != want {
			t.Errorf("started %t: %d problems", started, got)
		}
	}
}

func TestWaitIgnoresThePreviousMistake(t *testing.T) {
	p := newShop()
	p.exits(1, "Error", "")
	set := add(p.cluster, "ReplicaSet", "shop", "web-2", &appsv1.ReplicaSet{})
	set.Annotations = map[string]string{"deployment.kubernetes.io/revision": "2"}
	own(p.web.deployment, set, "Deployment")
	labels := p.pod.Labels
	p.pod = p.cluster.pod("shop", "web-new", "a", "1Mi")
	p.pod.Labels = labels
	p.pod.CreationTimestamp = metav1.NewTime(now)
	own(set, p.pod, "ReplicaSet")
	p.failsProbe("", "refused; the pod listens on 0.0.0.0:3000")
	if x, _ := p.observed().WithoutOutdatedPods().Explain(Ref{Namespace: "shop", Name: "web"}); x.Pod != "web-new" || p.why("web").Pod != "web-0" {
		t.Errorf("%+v", x)
	}
}

func TestWarningsOfReplacedRevisionsAreHidden(t *testing.T) {
	p := newShop()
	about := refOf("Deployment", p.web.deployment)
	p.warning(about, p.web.deployment.UID, "ReleaseFailed", "Revision 3")
	p.warning(about, p.web.deployment.UID, "InvalidAnnotation", "wrong")
	count := func() string { return fmt.Sprint(len(p.why("web").Warnings)) }
	got := count()
	p.exits(1, "Error", "")
	got += count()
	p.pod.CreationTimestamp = metav1.NewTime(now)
	got += count()
	if got != "121" {
		t.Errorf("warnings while healthy, failed, and failing again: %s", got)
	}
}

func TestAdviceQuotesNoOutput(t *testing.T) {
	p := newShop()
	p.exits(1, "Error", "password=hunter2")
	if got := Advise(p.pod, nil, now); !strings.HasPrefix(got, "web crashes: exit code 1. ") || strings.Contains(got, "hunter2") {
		t.Error(got)
	}
}
