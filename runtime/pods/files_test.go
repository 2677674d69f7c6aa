package pods

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/runtime/engine"
)

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestPodsDoNotAskTheNodesStub: 127.0.0.53 in a pod is the pod.
func TestPodsDoNotAskTheNodesStub(t *testing.T) {
	dir := t.TempDir()
	uplink := write(t, filepath.Join(dir, "uplink"), "nameserver 192.0.2.53\nsearch corp\n")
	for text, want := range map[string]string{
		"nameserver 127.0.0.53\noptions edns0\n":           "192.0.2.53",
		"nameserver 127.0.0.53\nnameserver 198.51.100.1\n": "127.0.0.53",
		"nameserver 198.51.100.1\n":                        "198.51.100.1",
	} {
		r, err := readResolver(DNS{HostFile: write(t, filepath.Join(dir, "host"), text), UplinkFile: uplink})
		if err != nil || r.nameservers[0] != want {
			t.Errorf("%q: %+v, %v", text, r, err)
		}
	}
}

func TestNamesOfPods(t *testing.T) {
	dns := DNS{Domain: "cluster.local", Hostname: "node-a"}
	yes := true
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop"}}
	check := func(what, want string) {
		t.Helper()
		if got, err := nodename(pod, dns); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v; want %q", what, got, err, want)
		}
	}
	check("a pod", "web")
	pod.Spec.Subdomain, pod.Spec.SetHostnameAsFQDN = "sub", &yes
	check("by its full name", "web.sub.shop.svc.cluster.local")
	pod.Spec.Subdomain = strings.Repeat("s", 60)
	check("a full name that is too long", "")
	pod.Spec.HostNetwork = true
	check("on the node's network", "node-a")
	agent := &host{cfg: Config{DNS: dns}}
	if env, err := agent.environment(t.Context(), pod, &corev1.Container{}, nil); err != nil ||
		env[0] != (engine.EnvVar{Name: "HOSTNAME", Value: "node-a"}) {
		t.Errorf("environment %v, %v", env, err)
	}
}

func TestVariablesFromFiles(t *testing.T) {
	text := "# comment\nONE='1'\n\nTWO='a\nb' # more\nTHREE= 'x'\nFOUR='4'\n"
	for key, want := range map[string]string{"ONE": "1", "TWO": "a\nb", "THREE": "", "FOUR": "4", "NONE": ""} {
		if got, err := parseEnvFile(strings.NewReader(text), key); got != want || err != nil {
			t.Errorf("%s = %q, %v", key, got, err)
		}
	}
	for bad, want := range map[string]string{"X": "line 1: missing '='", "\nX =''": "line 2: a name", "X=1": "single quotes", "X='": "unclosed",
		"X='1'2": "unexpected"} {
		if _, err := parseEnvFile(strings.NewReader(bad), "X"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func TestLogsAreWhereCollectorsLook(t *testing.T) {
	dir := t.TempDir()
	p := paths{root: filepath.Join(dir, "node"), logDir: filepath.Join(dir, "pods"), linkDir: filepath.Join(dir, "containers")}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop", UID: "u-1"}}
	begin := func(attempt int, id string) {
		t.Helper()
		path := p.log(pod, "main", attempt)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		write(t, path, "")
		if err := p.link(pod, "main", attempt, id); err != nil {
			t.Fatal(err)
		}
	}
	links := func() []string {
		var names []string
		entries, err := os.ReadDir(p.linkDir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			names = append(names, e.Name())
		}
		return names
	}
	begin(0, "aaa")
	if _, err := os.Stat(filepath.Join(dir, "pods/shop_web_u-1/main/0.log")); err != nil {
		t.Error(err)
	}
	if err := os.Remove(p.log(pod, "main", 0)); err != nil {
		t.Fatal(err)
	}
	begin(1, "bbb")
	if got := links(); !slices.Equal(got, []string{"web_shop_main-bbb.log"}) {
		t.Errorf("links %q", got)
	}
	if err := p.removeLogs(pod); err != nil || len(links()) > 0 {
		t.Errorf("links %q, %v", links(), err)
	}

	// Those of an earlier build go on where they are, and are found in both places.
	old := filepath.Join(dir, "node/logs/shop_web_u-1/main")
	if err := os.MkdirAll(old, 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(old, "2.log"), "from before")
	if err := p.adoptLogs(pod); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(p.log(pod, "main", 2)); err != nil || string(text) != "from before" {
		t.Errorf("%q, %v", text, err)
	}
	if err := p.removeLogs(pod); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Dir(old)); !os.IsNotExist(err) {
		t.Errorf("logs of an earlier build stay: %v", err)
	}
}

func TestSeccompProfilesMayLieWhereKubeletsHaveThem(t *testing.T) {
	own, usual := t.TempDir(), t.TempDir()
	write(t, filepath.Join(own, "a.json"), "")
	write(t, filepath.Join(usual, "a.json"), "")
	write(t, filepath.Join(usual, "b.json"), "")
	for profile, want := range map[string]string{
		own + "/a.json": own + "/a.json", own + "/b.json": usual + "/b.json", own + "/c.json": own + "/c.json", "runtime/default": "runtime/default",
	} {
		if got := usualProfile(profile, own, usual); got != want {
			t.Errorf("%s: %s, want %s", profile, got, want)
		}
	}
}

func TestSearchDomainsOfSystemdResolved(t *testing.T) {
	for text, want := range map[string]string{"search .\n": "", "search corp.example. . lan\n": "search corp.example lan\n"} {
		if got := parseResolver(text).text(); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

// A container can write its /etc/hosts.
func TestGrownHostsFileIsNotRead(t *testing.T) {
	dir := t.TempDir()
	hosts := write(t, filepath.Join(dir, "hosts"), "")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := errors.Join(os.Truncate(hosts, 256<<20), writeEtc(dir, &corev1.Pod{}, nil, DNS{HostFile: filepath.Join(dir, "none")}))
	runtime.ReadMemStats(&after)
	text, _ := os.ReadFile(hosts)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || allocated > 64<<20 || !strings.Contains(string(text), "localhost") {
		t.Errorf("%v; %d MiB allocated; the file has %.100q", err, allocated>>20, text)
	}
}
