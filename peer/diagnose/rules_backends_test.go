package diagnose

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/mesh/gateway/traffic"
	"shoal/peer/diagnose/answer"
	"shoal/runtime/plan"
)

// failingSite is a site with two pods, whose port 8080 has refused the gateway on node edge for a minute.
type failingSite struct {
	cluster
	site
	Backends
}

func newFailingSite() *failingSite {
	f := &failingSite{cluster: cluster{}}
	f.host("a", corev1.ConditionTrue)
	f.site = f.cluster.site("shop", "web", "a", "a")
	for i, pod := range f.pods {
		pod.Status.PodIP = fmt.Sprint("10.42.0.", i+1)
		pod.Status.PodIPs = []corev1.PodIP{{IP: pod.Status.PodIP}}
		f.Failures = append(f.Failures, BackendFailure{Node: "edge", Failure: traffic.Failure{
			Backend: "shop/web:80", Endpoint: pod.Status.PodIP + ":8080", Cause: traffic.Refused, Since: now.Add(-time.Minute), Lasted: time.Minute,
			All: true, Routes: []string{"ingress/shop/web"},
		}})
	}
	return f
}

func (f *failingSite) listens(addresses ...string) {
	f.Listeners = map[string][]netip.AddrPort{"web-0": nil}
	for _, address := range addresses {
		f.Listeners["web-0"] = append(f.Listeners["web-0"], netip.MustParseAddrPort(address))
	}
}

func (f *failingSite) onlyFirst() {
	f.Failures = f.Failures[:1]
	f.Failures[0].All = false
}

func (f *failingSite) observed() *Snapshot { return f.snapshot().With(Observed{Backends: f.Backends}) }

func (f *failingSite) why() string {
	address, _ := answer.ParseURL("http://web.example/")
	x, _ := f.observed().ExplainURL(address, "shop")
	return fmt.Sprintf("%s: %s. %s %s Fix %s", x.Severity, x.Headline, x.Detail, x.Step, x.Fix.Kind)
}

// An unready pod gets no requests, so the gateway has no failure to report.
func TestLoopbackListenerBehindAProbe(t *testing.T) {
	c := cluster{}
	c.host("a", corev1.ConditionTrue)
	pod := c.pod("shop", "web", "a", "1Gi")
	running := corev1.ContainerStatus{Name: "main", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{running}}
	c.warn(pod, "Unhealthy", "Readiness probe failed: connection refused; "+plan.LoopbackOnly)
	e, _ := c.snapshot().Explain(Ref{Kind: "Pod", Namespace: "shop", Name: "web"})
	if !strings.Contains(e.Detail, "only on loopback") || !strings.Contains(e.Step, "listen on 0.0.0.0") {
		t.Errorf("%s %s", e.Detail, e.Step)
	}
}

func TestGatewayFailures(t *testing.T) {
	const leads = "warning Service shop/web leads to pod web-0, which "
	const refuses = leads + "refuses connections on port 8080"
	const broken = "\n  Ingress shop/web cannot serve http://web.example/"
	startedAgo := func(f *failingSite, age time.Duration) {
		for _, pod := range f.pods {
			pod.CreationTimestamp = metav1.NewTime(now.Add(-age))
		}
	}
	for name, test := range map[string]struct {
		change   func(*failingSite)
		problems string
		why      []string
	}{
		"the pod's node reports no listeners": {
			func(*failingSite) {}, refuses + broken, []string{"fails: ", "gateway on edge", "listens on 0.0.0.0:8080"},
		},
		// https://github.com/nginx/kubernetes-ingress/issues/685
		"a new pod listens on loopback": {func(f *failingSite) {
			f.listens("127.0.0.1:8080", "[::1]:8080", "0.0.0.0:9090")
			startedAgo(f, 20*time.Second)
		}, refuses + broken, []string{"only on loopback (127.0.0.1:8080 and [::1]:8080)", "listen on 0.0.0.0:8080", "Fix Deployment"}},
		// https://github.com/kubernetes/ingress-nginx/issues/8731
		"another port": {
			func(f *failingSite) { f.listens("0.0.0.0:3000") }, refuses + broken,
			[]string{"listens on 0.0.0.0:3000, not on port 8080", "Set targetPort", "Fix Service"},
		},
		// https://github.com/coollabsio/coolify/issues/2472
		"another port in a Compose project": {func(f *failingSite) {
			f.listens("[::]:3000")
			f.pods[0].Labels = map[string]string{"app": "web", composepod.ServiceLabel: "web"}
		}, refuses + broken, []string{"web listens on 3000, not on 8080", "Change 8080 to 3000 in services.web.x-shoal.port"}},
		// https://github.com/exaco/laravel-docktane/issues/141
		"no server runs": {func(f *failingSite) { f.listens() }, refuses + broken, []string{"No process in the pod listens", "readiness probe"}},
		"only IPv6":      {func(f *failingSite) { f.listens("[::]:8080") }, refuses + broken, []string{"gateway connects to 10.42.0.1:8080"}},
		// https://github.com/kubernetes/ingress-nginx/issues/9443
		"a firewall between nodes spares the local pod": {func(f *failingSite) {
			f.onlyFirst()
			f.Failures[0].Cause = traffic.Timeout
		}, leads + "times out on connections to port 8080", []string{"gateway on edge", "remaining endpoints", "UDP port"}},
		"TLS fails for one pod": {func(f *failingSite) {
			f.onlyFirst()
			f.Failures[0].Cause = traffic.TLS
			f.Failures[0].Message = "the port does not speak TLS"
		}, leads + "fails the TLS handshake on port 8080" + broken, []string{"The port does not speak TLS.", "appProtocol"}},
		"TLS fails for another Ingress": {func(f *failingSite) {
			f.onlyFirst()
			f.Failures[0].Cause = traffic.TLS
			f.Failures[0].Routes = []string{"ingress/shop/secure"}
		}, leads + "fails the TLS handshake on port 8080", []string{"well: "}},
		"an external server": {func(f *failingSite) {
			f.service.Spec = corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "nas.example"}
			f.Failures = f.Failures[:1]
			f.Failures[0].Endpoint = "nas.example:80"
		}, "warning Service shop/web leads to nas.example, which refuses connections on port 80" + broken, []string{"Start that server"}},
		// https://github.com/traefik/traefik/issues/7373
		"a rolling update": {func(f *failingSite) {
			f.listens()
			startedAgo(f, 40*time.Second)
			f.pods[1].DeletionTimestamp = &metav1.Time{Time: now}
		}, "", []string{"waits: "}},
		"a slow start beside a serving pod": {func(f *failingSite) {
			f.onlyFirst()
			startedAgo(f, 3*time.Minute)
		}, "", []string{"waits: "}},
		"a failure of a few seconds": {func(f *failingSite) {
			f.onlyFirst()
			f.Failures[0].Lasted = 3 * time.Second
		}, "", []string{"waits: "}},
		"the pods are gone": {func(f *failingSite) {
			f.Failures = f.Failures[:1]
			f.Failures[0].Endpoint = "10.42.9.9:8080"
		}, "", []string{"well: ", "No gateway reports"}},
		"the Service publishes pods that do not start": {func(f *failingSite) {
			for _, pod := range f.pods {
				addresses := pod.Status.PodIPs
				waits(pod, "ImagePullBackOff", "")
				pod.Status.PodIPs = addresses
			}
		}, "critical Deployment shop/web cannot pull the image web:1" + broken + "\n  " + strings.TrimPrefix(refuses, "warning "), nil},
		"a gateway does not report": {
			func(f *failingSite) { f.Backends = Backends{Unreported: []string{"old"}} }, "", []string{"the gateway on old did not report"},
		},
	} {
		f := newFailingSite()
		test.change(f)
		if got := outline(f.observed()); got != test.problems {
			t.Errorf("%s:\n%s\nwant:\n%s", name, got, test.problems)
		}
		for _, want := range test.why {
			if got := f.why(); !strings.Contains(got, want) {
				t.Errorf("%s: no %q in %s", name, want, got)
			}
		}
	}
}

func TestGatewayFailureIsNowhereHealthy(t *testing.T) {
	p := newFailingSite().observed()
	for _, kind := range []string{"Ingress", "Service", "Deployment"} {
		if x, _ := p.Explain(Ref{Kind: kind, Namespace: "shop", Name: "web"}); x.Severity != Fails || x.Reason != "BackendRefused" {
			t.Errorf("%s: %+v", kind, x)
		}
	}
	if x, _ := p.Explain(Ref{Namespace: "shop", Name: "web-1"}); !strings.Contains(x.Headline, "pod web-1, which refuses") {
		t.Errorf("a pod: %+v", x)
	}
	for _, r := range p.Routes().Items {
		if r.Severity != Fails {
			t.Errorf("%+v", r)
		}
	}
	if app := p.App("shop", "", p); app.Severity != Fails || app.Services[0].Severity != Fails || len(app.Problems[0].Effects) != 1 {
		t.Errorf("%+v", app)
	}
}

func TestGatewayFailuresKeepToRights(t *testing.T) {
	f := newFailingSite()
	seenIn := func(own string) string {
		p := f.observed().Within(func(_ *Kind, namespace string) bool { return namespace == own })
		text, _ := json.Marshal([]any{p.Problems(), p.Apps(p), p.Routes()})
		return string(text)
	}
	if text := seenIn("shop"); !strings.Contains(text, "refuses connections") || strings.Contains(text, "edge") {
		t.Errorf("a user of the namespace, who may not list nodes: %s", text)
	}
	if text := seenIn("bank"); strings.Contains(text, "shop") || strings.Contains(text, "8080") {
		t.Errorf("a user of another namespace: %s", text)
	}
}

func TestRoutesShowServiceHintsAndNoPlaceholder(t *testing.T) {
	f := newFailingSite()
	f.pods[0].Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 3000}}
	db := f.cluster.site("shop", "db", "a")
	db.service.Annotations = map[string]string{"shoal.io/all-ports": "true"}
	db.service.Spec.Ports[0].Port = 9
	signs := map[string]Severity{}
	for _, r := range f.snapshot().Routes().Items {
		signs[r.Name] = r.Severity
	}
	if signs["http://web.example/"] != Waits || signs["db.shop"] != Well || signs["db.shop:9"] != "" {
		t.Errorf("%v", signs)
	}
	address, _ := answer.ParseURL("db.shop:5432")
	if x, _ := f.snapshot().ExplainURL(address, "shop"); x.Severity != Well {
		t.Errorf("a port that the Service forwards without listing it: %+v", x)
	}
}

func TestNoticesGoWithTheirCause(t *testing.T) {
	f := newFailingSite()
	claim := add(f.cluster, kindClaim, "shop", "data", &corev1.PersistentVolumeClaim{Status: corev1.PersistentVolumeClaimStatus{Phase: "Bound"}})
	cron := add(f.cluster, "CronJob", "shop", "report", &batchv1.CronJob{})
	f.warning(refOf(kindClaim, claim), claim.UID, "BackupFailed", "The last backup cannot be restored")
	f.warning(refOf("Pod", f.pods[0]), f.pods[0].UID, "StartStuck", "the start is stuck")
	f.warning(refOf("CronJob", cron), cron.UID, "MissSchedule", "missed")
	if got := outline(f.snapshot()); got != "info CronJob shop/report has the warning MissSchedule" {
		t.Errorf("before the next run: %s", got)
	}
	cron.Status.LastScheduleTime = &metav1.Time{Time: now}
	if got := outline(f.snapshot()); got != "" {
		t.Errorf("after the next run: %s", got)
	}
}
