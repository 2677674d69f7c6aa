package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/diagnose"
	"shoal/peer/health/alerts"
	"shoal/sim/lab"
	"shoal/sim/whatif"
)

// console is a cluster with `peer ui` before it, and a browser before that.
type console struct {
	*cluster
	page *tab
	// origin is where `peer ui` serves. link has it print another link.
	origin string
	link   func() string
	// provider is one of OpenID in the lab's network.
	provider *provider
	// then is a moment at which all was quiet, and printed what `peer get pods` said then.
	then, printed string
	// deskCreated is a time just after the namespace desk was created.
	deskCreated string
	// beforeFailure is a time just before the failing revision of blog.
	beforeFailure string
}

// TestConsole asks the five questions of a cluster in trouble, in the page and at the terminal, now and afterwards. The steps build on each other.
func TestConsole(t *testing.T) {
	t.Parallel()
	c := &console{cluster: openCluster(t, 3)}
	votersEverywhere(t, c.cluster)
	c.provider = openProvider(t, c.cluster)
	gateway := c.forward(t, c.Peers[1].Address+":443")
	c.page = openBrowser(t, "MAP "+pageHost+" "+gateway, "MAP "+c.provider.address+" "+c.forward(t, c.provider.address))
	c.serveUI(t)
	for _, step := range []struct {
		name string
		test func(t *testing.T, c *console)
	}{
		{"a link opens the page once", linkOpensOnce},
		{"an empty cluster offers examples", examplesAreOffered},
		{"the page names what peer why does", troubleIsNamed},
		{"logs, a shell and use", podIsLookedInto},
		{"an edit is shown, applied and taken back", editIsTakenBack},
		{"ways in, and who may go them", waysAreShown},
		{"an effect leads to its cause", effectLeadsToCause},
		{"kubectl gets every answer", answersAreResources},
		{"a user of one namespace finds no other", othersAreHidden},
		{"the page has a name, and logins", pageHasAName},
		{"resources, events and filters", resourcesAreListed},
		{"the editor reports a concurrent change", concurrentEditIsReported},
		{"restart, scale, delete and run now", workloadsAreOperated},
		{"previous logs and download", logsAreDownloaded},
		{"an app's logs are searched across releases", appLogsAreSearched},
		{"an app has a page", appHasAPage},
		{"an app is restarted, stopped and started", appIsOperated},
		{"logs have colours, and end on the screen", logsFitTheScreen},
		{"cluster state", clusterStateIsShown},
		{"a release is undone and diagnosed", releaseIsUndoneAndDiagnosed},
		{"logs outlive a rollback, and follow the timeline", logsOutliveARollback},
		{"a 502 is explained, and clears", badGatewayIsExplained},
		{"a user of one namespace sees its app", appIsShownToItsOwner},
		{"the drain forecast knows images", missingImageIsForeseen},
		{"deletions list the lost data", deletionsAreConfirmed},
		{"alerts have a receiver and a dashboard", alertsAreTold},
		{"a drain is simulated first", drainIsForeseen},
		{"a loss is foreseen, and the page goes on", lossIsForeseen},
		{"the past outlives restarts and a host", pastIsKept},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.test(t, c) }) {
			c.show(t)
			return
		}
	}
}

// forward leads a port of this machine's loopback to an address in the lab.
func (c *cluster) forward(t *testing.T, to string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go lab.Forward(listener, func(ctx context.Context) (net.Conn, error) { return c.Outside.Dial(ctx, "tcp", to) })
	return listener.Addr().String()
}

func (c *console) serveUI(t *testing.T, flags ...string) {
	ui := c.command(t.Context(), tools.peer, append([]string{"ui", "--port", "0", "--no-browser"}, flags...)...)
	in, err := ui.StdinPipe()
	out, second := ui.StdoutPipe()
	if err = errors.Join(err, second, ui.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ui.Wait() }) // it is killed with the test's context
	lines := bufio.NewScanner(out)
	lines.Scan()
	c.origin, _, _ = strings.Cut(lines.Text(), "/ui/#link=")
	if !strings.HasPrefix(c.origin, "http://127.0.0.1:") {
		t.Fatalf("peer ui prints %q", lines.Text())
	}
	c.link = func() string {
		fmt.Fprintln(in)
		lines.Scan()
		return lines.Text()
	}
}

// peer is the program, as the lab's administrator; it must succeed.
func (c *cluster) peer(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.try(t.Context(), "", tools.peer, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func decoded[T any](t *testing.T, text string) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return value
}

func (c *console) set(t *testing.T, name, value string) string {
	t.Helper()
	out, err := c.Peers[1].Command(t.Context(), "set", name, value)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func linkOpensOnce(t *testing.T, c *console) {
	link := c.link()
	c.page.open(t, link)
	c.page.shows(t, "No workloads yet.", "3 nodes are ready", "kubernetes-admin via peer-", "peer up")
	c.page.matches(t, `Apps\s+Overview\s+Changes\s+Nodes\s+Cluster\s+Kubernetes\n`)
	if at := c.page.run(t, "location.href + document.cookie"); at != c.origin+"/ui/" {
		t.Errorf("the address and the cookies are %q", at)
	}
	_, code, _ := strings.Cut(link, "#link=")
	for what, test := range map[string]struct {
		path, host, body string
		want             int
	}{
		"the link again": {path: "/ui/session", body: `{"code": "` + code + `"}`, want: http.StatusForbidden},
		"another name":   {path: "/ui/", host: "rebound.example", want: http.StatusMisdirectedRequest},
		"no token":       {path: "/api/v1/secrets", want: http.StatusUnauthorized},
	} {
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, c.origin+test.path, strings.NewReader(test.body))
		request.Host = test.host
		if response, err := http.DefaultClient.Do(request); err != nil || response.Body.Close() != nil || response.StatusCode != test.want {
			t.Errorf("%s: %v, %+v", what, err, response)
		}
	}
	framing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><iframe src="%s/ui/" onload="document.body.append('loaded')"></iframe>`, c.origin)
	}))
	defer framing.Close()
	other := c.page.another(t)
	other.open(t, framing.URL)
	other.shows(t, "loaded")
	if tree := other.frames(t); strings.Contains(tree, `"url":"`+c.origin) {
		t.Errorf("another page frames this one: %s", tree)
	}
	other.close()
	// More tabs than a browser has connections, each let in by the others.
	for range 7 {
		other := c.page.another(t)
		other.open(t, c.origin+"/ui/#/hosts")
		other.shows(t, "3 nodes", "via peer-")
	}
	c.page.front(t)
}

const shop = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: search}
spec:
  selector: {matchLabels: {app: search}}
  template:
    metadata: {labels: {app: search}}
    spec:
      nodeSelector: {kubernetes.io/hostname: peer-2}
      containers: [{name: main, image: IMAGE,
	command: [sh, -c, 'printf "<img src=x onerror=alert(1)>\033]0;owned\007" >/dev/termination-log; exit 3']}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: billing}
spec:
  selector: {matchLabels: {app: billing}}
  template:
    metadata: {labels: {app: billing}}
    spec:
      containers: [{name: main, image: IMAGE, resources: {requests: {memory: 4.5Ti}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      # With the default toleration, a pod whose replacement fits nowhere would stay for five minutes.
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 3}]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]
      containers:
      - name: main
        image: IMAGE
        command: [sh, -c, 'printf "hello of $HOSTNAME <script>alert(1)</script> \033[2J \342\200\256 שלום 日本語\n"; exec e2e serve 8080']
        ports: [{containerPort: 8080}]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {rules: [{host: shop.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-mail}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: mail}}}]}]
---
{apiVersion: v1, kind: Secret, metadata: {name: till}, stringData: {pin: the-pin-of-the-till}}
`

const mail = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: relay}
spec:
  replicas: 3
  selector: {matchLabels: {app: relay}}
  template:
    metadata: {labels: {app: relay}}
    spec:
      terminationGracePeriodSeconds: 1
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor,
	labelSelector: {matchLabels: {app: relay}}}
      containers: [{name: main, image: IMAGE}]
      volumes: [{name: spool, emptyDir: {}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: postmaster}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: admin}
subjects: [{kind: User, name: postmaster}]
`

func troubleIsMade(t *testing.T, c *console) {
	for namespace, manifests := range map[string]string{"shop": shop, "mail": mail} {
		c.kubectl(t, "create", "namespace", namespace)
		c.apply(t, namespace, strings.ReplaceAll(manifests, "IMAGE", testImage))
	}
	c.readyPods(t, soon, "shop", "app=web", 3)
	c.readyPods(t, soon, "mail", "app=relay", 3)
}

func troubleIsNamed(t *testing.T, c *console) {
	troubleIsMade(t, c)
	// Until its second restart, a container counts as crashing only during the back-off, and the headline changes in between.
	polling.Until(t, often, soon, "search has restarted twice", func(ctx context.Context) error {
		pods, err := c.client.CoreV1().Pods("shop").List(ctx, metav1.ListOptions{LabelSelector: "app=search"})
		if err == nil && (len(pods.Items) == 0 || len(pods.Items[0].Status.ContainerStatuses) == 0 ||
			pods.Items[0].Status.ContainerStatuses[0].RestartCount < 2) {
			err = errNotYet
		}
		return err
	})
	c.page.press(t, "Overview")
	c.page.shows(t, "2 problems need attention.", "crashes: exit code 3", "is unschedulable", "shop.example", "shard leader")
	for workload, says := range map[string][]string{
		"search":  {"crashes: exit code 3", `<img src=x onerror=alert(1)>\x1b]0;owned\a`, "--previous"},
		"billing": {"is unschedulable", "requests 4.5 TiB of memory", "3 Insufficient memory", "peer-3   lacks 4", "1. Request ", "2. Add a node"},
	} {
		e := decoded[diagnose.Explanation](t, c.peer(t, "why", "-n", "shop", "deploy/"+workload, "-o", "json"))
		c.page.shows(t, e.Headline)
		out := c.peer(t, "why", "shop/"+e.Pod)
		t.Logf("peer why shop/%s\n%s", e.Pod, out)
		wants(t, out, says...)
	}
	c.page.shows(t, `<img src=x onerror=alert(1)>\x1b]0;owned\x07`)
	c.page.accessible(t, "now")
	manualIsLinked(t, c)
	c.page.kubernetes(t, "Pods")
	c.page.shows(t, "8 pods")
	c.page.keys(t, "/")
	c.page.keys(t, "billing")
	c.page.shows(t, "1 of 8 pods")
	c.page.accessible(t, "pods")
	c.page.press(t, "shop/billing-")
	c.page.shows(t, "is unschedulable.", "blocked here", "Suggested fixes", "Add a node", "Nodes", "lacks 4")
	c.page.accessible(t, "why")

	if sent, _ := c.firstView(t, network.Conditions{}, "2 problems need attention."); sent < 20_000 || sent > 100_000 {
		t.Errorf("the first view is %d bytes: want all of the page, and at most 100 KB", sent)
	}
	c.page.front(t)
	if out := c.peer(t, "diff", "--since", "1d"); !strings.Contains(out, "the oldest available state") ||
		!strings.Contains(out, "Deployment shop/web: new") || strings.Contains(out, "ClusterRole system:") {
		t.Errorf("peer diff --since a time before the cluster:\n%.2000s", out)
	}
	for _, bad := range [][]string{
		{"has no pod or workload", "why", "nothing"}, {"is not a time", "why", "x", "--at", "teatime"},
		{"is in the future", "get", "pods", "--at", "2099-01-01"}, {"no history for", "get", "pods", "--at", "1d"},
		{"the history is read-only", "get", "pods", "--at", "1s", "--watch"}, {"no history is kept", "get", "leases", "-A", "--at", "1s"},
		{"no history is kept", "get", "nodes.metrics.k8s.io", "--at", "1s"},
		{`did you mean "peer-2"`, "sim", "--live", "drain pear-2"}, {"cannot be simulated", "sim", "--live", "flood peer-2"},
	} {
		if out, err := c.try(t.Context(), "", tools.peer, bad[1:]...); err == nil || !strings.Contains(out, bad[0]) {
			t.Errorf("peer %q: %v: %s", bad[1:], err, out)
		}
	}
}

func manualIsLinked(t *testing.T, c *console) {
	c.page.reach(t, "Read in the manual")
	manual := c.page.another(t)
	manual.open(t, c.page.run(t, "document.activeElement.href"))
	manual.shows(t, "peer help troubleshooting", "CrashLoopBackOff")
	manual.holds(t, `document.querySelector(":target")?.id === "pod-status"`)
	manual.accessible(t, "manual")
	manual.close()
	c.page.front(t)
	wants(t, c.kubectl(t, "get", "--raw", "/ui/manual/troubleshooting"), `id="pod-status"`)
}

// firstView opens the page in a tab without a cache, on a line with these conditions, and says what it took until that showed a text.
func (c *console) firstView(t *testing.T, line network.Conditions, text string) (bytes, milliseconds int) {
	fresh := c.page.another(t)
	defer fresh.close()
	call(t, fresh, network.Enable, network.EnableParams{})
	call(t, fresh, network.SetCacheDisabled, network.SetCacheDisabledParams{CacheDisabled: true})
	call(t, fresh, network.EmulateNetworkConditionsByRule, network.EmulateNetworkConditionsByRuleParams{
		MatchedNetworkConditions: []*network.Conditions{&line},
	})
	fresh.open(t, c.link())
	fresh.shows(t, text)
	return decoded[int](t, fresh.run(t, `performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0)`)),
		decoded[int](t, fresh.run(t, `Math.round(performance.now())`))
}

func podIsLookedInto(t *testing.T, c *console) {
	pods := c.readyPods(t, soon, "shop", "app=web", 3)
	c.page.open(t, c.origin+"/ui/#/of/shop/Deployment/web")
	c.page.shows(t, "web is healthy: 3 of 3 pods are ready.")
	c.page.press(t, "Logs")
	for _, pod := range pods {
		c.page.shows(t, "hello of "+pod.Name+` <script>alert(1)</script> \x1b[2J \u202e שלום 日本語`)
	}
	c.page.accessible(t, "logs")
	c.page.press(t, "Metrics")
	if text := c.page.shows(t, "CPU", "Memory", "Disk I/O", "no request"); !regexp.MustCompile(`peak [1-9][0-9.]* [KM]iB\n`).MatchString(text) {
		t.Errorf("no memory is used:\n%s", text)
	}
	c.page.press(t, "Diagnosis")
	c.page.reach(t, "Shell: main")
	shell := c.page.another(t)
	shell.open(t, c.page.run(t, "document.activeElement.href"))
	shell.enterShell(t)
	shell.keys(t, "echo $((6 * 7)) on $HOSTNAME; exit\r")
	shell.shows(t, "42 on web-", "The shell has exited.")
	shell.close()
	c.page.front(t)
}

// enterShell opens the shell that the tab offers, and waits for its prompt.
func (b *tab) enterShell(t *testing.T) {
	t.Helper()
	b.shows(t, "Enter to open a shell")
	polling.Until(t, often, soon, "the shell is let in", func(context.Context) error {
		if b.run(t, `sessionStorage.getItem("token")`) == "null" {
			return errors.New("it has no token")
		}
		return nil
	})
	b.keys(t, "\r")
	b.shows(t, "#")
}

func editIsTakenBack(t *testing.T, c *console) {
	before := time.Now().Format(time.RFC3339Nano)
	c.page.open(t, c.origin+"/ui/#/of/mail/Deployment/relay?tab=edit")
	c.page.reachEditor(t)
	c.page.retype(t, "replicas: 3", "replicaz: 4")
	c.page.press(t, "Preview changes")
	c.page.shows(t, `unknown field "spec.replicaz"`)
	c.page.press(t, "Close")
	c.page.reachEditor(t)
	c.page.retype(t, "replicaz: 4", "replicas: 4")

	// The log-in ends in the middle of it.
	c.page.run(t, `sessionStorage.setItem("token", "ended")`)
	c.page.shows(t, "Your session has expired", "Press Enter in the terminal")
	c.page.accessible(t, "login")
	other := c.page.another(t)
	other.open(t, c.link())
	other.shows(t, "via peer-")
	other.close()
	c.page.front(t)

	c.page.press(t, "Preview changes")
	c.page.shows(t, "-  replicas: 3", "+  replicas: 4", "nothing has changed yet")
	c.page.accessible(t, "apply")
	c.readyPods(t, soon, "mail", "app=relay", 3)
	c.page.press(t, "Apply")
	c.page.shows(t, "Applied.")
	c.readyPods(t, soon, "mail", "app=relay", 4)
	wants(t, c.peer(t, "diff", "--since", before), "Deployment mail/relay: changed, by kubernetes-admin", "-  replicas: 3\n+  replicas: 4", "Pod 1")

	c.page.press(t, "Changes")
	c.page.shows(t, "kubernetes-admin scaled Deployment mail/relay from 3 to 4", "1 new pod was ready after", "A new pod crashes: exit code 3")
	c.page.accessible(t, "changes")
	c.page.press(t, "Revert Deployment mail/relay")
	c.page.shows(t, "-  replicas: 4\n+  replicas: 3", "if this pod is removed")
	c.page.pressInDialog(t, "Revert")
	c.page.shows(t, "scaled Deployment mail/relay from 4 to 3", "1 pod was terminated.")
	c.readyPods(t, soon, "mail", "app=relay", 3)
}

func waysAreShown(t *testing.T, c *console) {
	c.page.kubernetes(t, "Network")
	c.page.shows(t, "http://shop.example/", "Ingress shop/web → Service shop/web → web. 3 of 3 endpoints are ready.")
	c.page.accessible(t, "ways")
	c.page.press(t, "web")
	c.page.shows(t, "Port 8080", "Allowed: mail/relay", "Ingress allowed by NetworkPolicy shop/only-mail.",
		"Denied: the internet", "Ingress denied by")
	c.page.accessible(t, "reach")
}

func effectLeadsToCause(t *testing.T, c *console) {
	const effect = "Service shop/search has no ready endpoints"
	c.apply(t, "shop", `{apiVersion: v1, kind: Service, metadata: {name: search}, spec: {selector: {app: search}, ports: [{port: 80}]}}`)
	c.page.press(t, "Overview")
	c.page.shows(t, "2 problems need attention.", effect)
	c.page.accessible(t, "effects")
	c.page.press(t, effect)
	c.page.shows(t, "shop / Service", "Deployment shop/search crashes: exit code 3", effect+".", "Open Deployment shop/search")
	c.page.accessible(t, "chain")
	c.kubectl(t, "delete", "-n", "shop", "service/search")
}

// asked are all answers that can be read, about a workload of a namespace.
func asked(namespace, workload string) []string {
	var paths []string
	for _, resource := range diagnose.Read {
		switch resource {
		case "explanations", "curves", "reach":
			resource = "namespaces/" + namespace + "/" + resource + "/" + workload
		case "forecasts":
			resource += "?if=crash+peer-3"
		case "changes":
			resource += "?details"
		case "differences":
			resource += "?since=FIRST"
		}
		paths = append(paths, diagnose.Path+resource)
	}
	return paths
}

// first is a moment at which the cluster had none of the test's objects.
func (c *console) first(t *testing.T) string {
	node, err := c.client.CoreV1().Nodes().Get(t.Context(), "peer-1", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return node.CreationTimestamp.Add(time.Second).UTC().Format(time.RFC3339)
}

func answersAreResources(t *testing.T, c *console) {
	for _, path := range asked("shop", "web") {
		out := c.kubectl(t, "get", "--raw", strings.Replace(path, "FIRST", c.first(t), 1))
		if len(decoded[map[string]any](t, out)) == 0 || strings.Contains(out, "dGhlLXBpbi") || strings.Contains(out, "the-pin") {
			t.Errorf("%s answers %s", path, out)
		}
	}
	if out := c.peer(t, "get", "secret", "-n", "shop", "till", "--at", "1s", "-o", "yaml"); !strings.Contains(out, "name: till") ||
		strings.Contains(out, "pin") {
		t.Errorf("the past has of a Secret:\n%s", out)
	}
}

func othersAreHidden(t *testing.T, c *console) {
	user := c.kubeconfigOf(t, "postmaster")
	now := "at=" + time.Now().UTC().Format(time.RFC3339Nano)
	paths := slices.Concat(asked("mail", "relay"), asked("shop", "web")[2:5], []string{
		diagnose.Path + "namespaces/mail/explanations/relay?replay", diagnose.Path + "namespaces/shop/changes?details",
		"/api/v1/pods", "/api/v1/namespaces/shop/pods", "/api/v1/nodes", diagnose.Path + "overview/apps",
	})
	answered := 0
	for _, path := range paths {
		path = strings.Replace(path, "FIRST", c.first(t), 1)
		for _, moment := range []string{path, path + map[bool]string{true: "&", false: "?"}[strings.Contains(path, "?")] + now} {
			out, err := c.try(t.Context(), "", tools.kubectl, "--kubeconfig", user, "get", "--raw", moment)
			if err == nil && strings.Contains(out, "relay") {
				answered++
			}
			if err != nil && !strings.Contains(out, "Forbidden") && !strings.Contains(out, "BadRequest") {
				t.Error(err)
			}
			if found := regexp.MustCompile(`shop|search|billing|web-[0-9a-f]|till|only-mail|kube-dns|"leads"|"cpu"`).FindString(out); err == nil &&
				found != "" && !strings.Contains(path, "examples") {
				t.Errorf("%s tells of %s: %s", moment, found, out)
			}
		}
	}
	if answered < 12 {
		t.Errorf("%d answers tell of the user's own", answered)
	}
}

// kubeconfigOf is a user's, through the port by which this machine reaches a peer.
func (c *console) kubeconfigOf(t *testing.T, user string) string {
	path := t.TempDir() + "/kubeconfig"
	if _, err := c.Peers[1].Command(t.Context(), "kubeconfig", "--user", user, "--no-all", "-o", path); err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(`( +)server: .*`).ReplaceAllString(read(t, path),
		"${1}server: https://"+strings.TrimPrefix(c.Peers[1].API, "https://"))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func alertsAreTold(t *testing.T, c *console) {
	var got atomic.Value
	address := c.serveOutside(t, nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got.Store(string(body))
		if r.URL.Path != "/secret-path" {
			http.NotFound(w, r)
		}
	}))
	if _, err := c.Peers[1].Command(t.Context(), "set", "alert-webhook", "http://"+address+"/wrong"); err == nil ||
		!strings.Contains(err.Error(), "404") {
		t.Errorf("a receiver that refuses: %v", err)
	}
	wants(t, c.set(t, "alert-webhook", "http://"+address+"/secret-path"), "a test was delivered")
	wants(t, got.Load().(string), `"alertname":"ShoalTest"`)
	if out, err := c.Peers[0].Command(t.Context(), "set"); err != nil || !strings.Contains(out, address) || strings.Contains(out, "secret-path") {
		t.Errorf("%v: %s", err, out)
	}
	c.set(t, "alert-webhook", "off")
	polling.Until(t, often, soon, "another host tells of the crash loop", func(ctx context.Context) error {
		out, err := c.Peers[0].Command(ctx, "status")
		if err == nil && !regexp.MustCompile(`Problems:\n(.*\n)*.*Deployment shop/search crashes: exit code 3`).MatchString(out) {
			err = errors.New(out)
		}
		return err
	})
	metrics, err := c.Peers[1].Command(t.Context(), "get", "--raw", "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	for _, panel := range alerts.Panels {
		for _, name := range regexp.MustCompile(`\b(shoal|apiserver|process)_\w+`).FindAllString(panel.Query, -1) {
			if !regexp.MustCompile(`(?m)^` + name + `[ {]`).MatchString(metrics) {
				t.Errorf("the panel %q asks for %s, which a peer does not serve", panel.Title, name)
			}
		}
	}
	wants(t, c.peer(t, "alerts", "dashboard"), `"title": "Problems"`)
}

func drainIsForeseen(t *testing.T, c *console) {
	c.apply(t, "mail", `{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: all}, spec: {minAvailable: 3, selector: {}}}`)
	c.page.open(t, c.origin+"/ui/#/hosts")
	c.page.shows(t, "3 nodes", "requested of", "voter in", "requested by pods", "peer node add root@HOST")
	c.page.accessible(t, "hosts")
	c.page.press(t, "Drain peer-3")
	c.page.shows(t, "A pod is unschedulable; a pod is not replaced; a pod loses local data.",
		"a PodDisruptionBudget blocks", "Nothing has been changed.",
		"This data will be lost", "emptyDir volume spool is deleted")
	c.page.accessible(t, "whatif")
	c.page.confirm(t, "peer-3")
	c.page.shows(t, "1 pod left, 1 blocked by a PodDisruptionBudget")
	c.kubectl(t, "delete", "-n", "mail", "pdb/all")
	c.page.shows(t, "peer-3 is drained.")
	c.page.press(t, "Close")
	c.page.press(t, "Uncordon peer-3")
	c.readyPods(t, soon, "shop", "app=web", 3)
	c.kubectl(t, "scale", "-n", "mail", "deployment/relay", "--replicas", "6")
	c.readyPods(t, soon, "mail", "app=relay", 6)
	wants(t, c.peer(t, "sim", "--live", "upgrade"), "upgrade: No workload is down.")
}

// ageless is a table without its ages, which go on between a moment and the printing, and without the widths that they give to columns.
func ageless(table string) string {
	return regexp.MustCompile(` +(\d+[smh](\d+[sm])? +)?`).ReplaceAllString(table, " ")
}

func lossIsForeseen(t *testing.T, c *console) {
	c.kubectl(t, "delete", "-n", "shop", "deployment/search", "--cascade=foreground")
	polling.Until(t, often, soon, "all is quiet", func(context.Context) error {
		c.printed, c.then = c.peer(t, "get", "pods", "-A", "-o", "wide"), time.Now().Format(time.RFC3339Nano)
		if after := c.peer(t, "get", "pods", "-A", "-o", "wide"); ageless(after) != ageless(c.printed) || strings.Count(after, "\n") != 11 {
			return errors.New(after) // not the ten pods that stay
		}
		return nil
	})

	serving := regexp.MustCompile(`via (peer-\d)`).FindStringSubmatch(c.page.shows(t, "via peer-"))[1]
	t.Logf("peer sim --live\n%s", c.peer(t, "sim", "--live", "crash "+serving))
	foreseen := decoded[whatif.Forecast](t, c.peer(t, "sim", "--live", "crash "+serving, "-o", "json"))
	before := c.allPods(t)
	c.page.press(t, "Overview")
	c.page.shows(t, "1 problem needs attention.")
	begun := time.Now()
	if err := c.Cut(c.peerNamed(serving)); err != nil {
		t.Fatal(err)
	}
	c.page.shows(t, serving+" is unreachable. Connected to peer-")
	t.Logf("the page went on after %s", time.Since(begun).Round(100*time.Millisecond))
	c.page.shows(t, serving+" is unreachable", serving+" became unreachable", "ready after", "A new pod is unschedulable.")
	c.page.accessible(t, "loss")
	for _, change := range decoded[diagnose.Changes](t, c.peer(t, "get", "--raw", diagnose.Path+"changes?details")).Items {
		if strings.HasSuffix(change.Title, "from 3 to 6") && strings.Contains(fmt.Sprint(change.Outcome), "terminated") {
			t.Errorf("what came of the loss is put down to an earlier change: %v", change.Outcome)
		}
	}

	var said []string
	for _, move := range foreseen.Moves {
		said = append(said, move.Pod+" moves")
	}
	for _, fate := range slices.Concat(foreseen.Homeless, foreseen.Stuck) {
		said = append(said, fate.Pod+" finds no place")
	}
	slices.Sort(said)
	if len(foreseen.Moves) == 0 || len(foreseen.Homeless) != 1 {
		t.Fatalf("foreseen: %+v", foreseen)
	}
	polling.Until(t, often, soon, "what was foreseen happens", func(context.Context) error {
		if happened := fates(before, c.allPods(t)); !slices.Equal(happened, said) {
			return fmt.Errorf("foreseen: %q, happened: %q", said, happened)
		}
		return nil
	})
	c.page.keys(t, "[")
	c.page.shows(t, "History: ", "Back to live", "needed attention.")
	c.page.accessible(t, "past")
	c.page.keys(t, "]")
	c.page.shows(t, "Live. ", "need attention.")
	c.page.open(t, c.origin+"/ui/#/app/shop/?tab=logs&grep=nowhere")
	c.page.shows(t, "Node "+serving+" did not answer", "No matching lines on the nodes that answered.")
	c.page.accessible(t, "logs-incomplete")
	c.page.press(t, "Overview")
}

func (c *console) allPods(t *testing.T) []corev1.Pod {
	return decoded[corev1.PodList](t, c.peer(t, "get", "pods", "-A", "-o", "json")).Items
}

// fates say of each pod that is gone what became of the one that was made in its place.
func fates(before, after []corev1.Pod) (all []string) {
	among := func(pods []corev1.Pod) func(corev1.Pod) bool {
		return func(pod corev1.Pod) bool {
			return slices.ContainsFunc(pods, func(p corev1.Pod) bool { return p.UID == pod.UID && p.DeletionTimestamp == nil })
		}
	}
	made := slices.DeleteFunc(slices.Clone(after), func(p corev1.Pod) bool { return among(before)(p) })
	for _, gone := range slices.DeleteFunc(slices.Clone(before), among(after)) {
		if i := slices.IndexFunc(made, func(p corev1.Pod) bool { return p.GenerateName == gone.GenerateName }); i >= 0 {
			all = append(all, gone.Namespace+"/"+gone.Name+map[bool]string{true: " finds no place", false: " moves"}[made[i].Spec.NodeName == ""])
			made = slices.Delete(made, i, i+1)
		}
	}
	slices.Sort(all)
	return all
}

func pastIsKept(t *testing.T, c *console) {
	var left []*lab.Peer
	for _, peer := range c.Peers {
		if peer.Pid() != 0 {
			left = append(left, peer)
		}
	}
	then := decoded[corev1.PodList](t, c.peer(t, "get", "pods", "-A", "-o", "json", "--at", c.then))
	version := decoded[corev1.PodList](t, c.peer(t, "get", "--raw", "/api/v1/pods?at="+strings.Replace(c.then, "+", "%2B", 1))).ResourceVersion
	for i, peer := range left {
		must(t, peer.Stop(t.Context()))
		if i == 0 {
			c.page.shows(t, "Stale data: quorum is lost", "via "+left[1].Name, "relay")
			c.page.accessible(t, "stale")
		}
		must(t, peer.Start("--watch-history-bytes", "4MiB"))
	}
	client, err := c.ClientOf(slices.Index(c.Peers, left[0]))
	if err != nil {
		t.Fatal(err)
	}
	// The store itself forgets, so that what is read comes from the disk.
	round := 0
	for _, namespace := range []string{"shop", "mail"} {
		polling.Until(t, often, soon, "the store has forgotten that moment", func(ctx context.Context) error {
			round++
			ballast := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "ballast"}, Data: map[string]string{"n": fmt.Sprintf("%900000d", round)}}
			if _, err := client.CoreV1().ConfigMaps(namespace).Update(ctx, ballast, metav1.UpdateOptions{}); apierrors.IsNotFound(err) {
				_, _ = client.CoreV1().ConfigMaps(namespace).Create(ctx, ballast, metav1.CreateOptions{})
			}
			_, err := client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{ResourceVersion: version, ResourceVersionMatch: "Exact"})
			if !apierrors.IsResourceExpired(err) {
				return fmt.Errorf("it answers %w", err)
			}
			return nil
		})
	}
	if now := c.peer(t, "get", "pods", "-A", "-o", "wide", "--at", c.then); ageless(now) != ageless(c.printed) {
		t.Errorf("printed then:\n%s\nand now of then:\n%s", c.printed, now)
	}
	for _, pod := range then.Items {
		out := c.peer(t, "why", pod.Namespace+"/"+pod.Name, "--at", c.then)
		if pod.Spec.NodeName == "" {
			wants(t, out, "is unschedulable")
		} else if !regexp.MustCompile(`Scheduled to ` + pod.Spec.NodeName + `(, the best fit|\. In a replay)`).MatchString(out) {
			t.Errorf("%s went to %s:\n%s", pod.Name, pod.Spec.NodeName, out)
		}
	}
}
