package nginxoracle

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/testport"
	"shoal/mesh/gateway"
	"shoal/mesh/gateway/table"
	"shoal/mesh/services"
	"shoal/peer/network/gateway/compile"
	"shoal/peer/network/gateway/nginx"
)

// location is an Ingress with one path.
type location struct {
	name, path string
	kind       networkingv1.PathType
	regexp     bool
}

var (
	literals    = []string{"/", "/a", "/ab", "/a/b", "/admin", "/admin/x", "/api", "/api/v1", "/Api/v2", "/b"}
	expressions = []string{"/?(.*)", "/(.*)", "/a.*", "/a(/|$)(.*)", "/api/v[0-9]", "/(a|b)/b", "/.*x$", "/[a-z]+", "/ad.in"}
	requests    = []string{"/", "/a", "/a/", "/A", "/ab", "/abc", "/a/b", "/a/b/c", "/b/b", "/admin", "/ADMIN", "/admin/x", "/admin/xy", "/adminx",
		"/api", "/api/v1", "/api/v2", "/Api/v2/x", "/%61pi/v1", "/x/../admin", "/1"}
)

func generate(random *rand.Rand) []location {
	paths := slices.Clone(literals)
	if random.IntN(3) > 0 {
		paths = append(paths, expressions...)
	}
	kinds := []networkingv1.PathType{networkingv1.PathTypeExact, networkingv1.PathTypePrefix, networkingv1.PathTypeImplementationSpecific}
	var all []location
	for n, at := range random.Perm(len(paths))[:2+random.IntN(6)] {
		l := location{name: fmt.Sprint("i", n), path: paths[at], kind: kinds[random.IntN(3)], regexp: at >= len(literals)}
		if l.regexp {
			l.kind = networkingv1.PathTypeImplementationSpecific
		}
		all = append(all, l)
	}
	return all
}

// server writes a host's locations as ingress-nginx's controller does: sorted by length and then alphabetically, both descending; a Prefix as an
// exact location and one with a slash; and all of them as expressions if one is.
func server(host string, all []location) string {
	all = slices.SortedFunc(slices.Values(all), func(a, b location) int {
		return cmp.Or(cmp.Compare(len(b.path), len(a.path)), cmp.Compare(b.path, a.path))
	})
	regexps := slices.ContainsFunc(all, func(l location) bool { return l.regexp })
	text := fmt.Sprintf("server { listen unix:nginx.sock; server_name %s;\n", host)
	add := func(modifier, path, name string) {
		if regexps {
			modifier, path = "~*", "^"+path
		}
		text += fmt.Sprintf("  location %s %q { return 200 %s; }\n", modifier, path, name)
	}
	for _, l := range all {
		switch {
		case l.kind == networkingv1.PathTypeExact:
			add("=", l.path, l.name)
		case l.kind == networkingv1.PathTypePrefix && l.path != "/":
			add("", l.path+"/", l.name)
			add("=", l.path, l.name)
		default:
			add("", l.path, l.name)
		}
	}
	return text + "}\n"
}

func (l location) ingress(host string, age int) *networkingv1.Ingress {
	o := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: host, Name: l.name, CreationTimestamp: metav1.Unix(int64(age), 0)}}
	if l.regexp {
		o.Annotations = map[string]string{nginx.Prefix + "use-regex": "true"}
	}
	paths := &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{Path: l.path, PathType: &l.kind}}}
	o.Spec.IngressClassName = new("nginx")
	o.Spec.Rules = []networkingv1.IngressRule{{Host: host, IngressRuleValue: networkingv1.IngressRuleValue{HTTP: paths}}}
	return o
}

// TestLocationOrderMatchesNginx: for generated Ingresses of one host, nginx and the gateway choose the same one for each request.
func TestLocationOrderMatchesNginx(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	cluster, servers := compile.Cluster{Adopted: []string{"nginx"}, Objects: nothing{}}, map[string]string{}
	for n := range 200 {
		host, all := fmt.Sprint("h", n), generate(random)
		servers[host] = server(host, all)
		for age, l := range all {
			cluster.Ingresses = append(cluster.Ingresses, l.ingress(host, age))
		}
	}
	oracle, ours := startNginx(t, servers), startGateway(t, compile.Compile(cluster).Table)
	matched := 0
	for host, config := range servers {
		for _, path := range requests {
			want := chosen(t, oracle, host, path)
			if got := chosen(t, ours, host, path); got != want {
				t.Fatalf("%s goes to %q, in nginx to %q:\n%s", path, got, want, config)
			}
			matched += min(1, len(want))
		}
	}
	if matched < len(servers)*len(requests)/3 {
		t.Errorf("only %d requests matched a location", matched)
	}
}

// chosen is the name of the Ingress that gets a request, or "".
func chosen(t *testing.T, client *http.Client, host, path string) string {
	response, err := client.Get("http://" + host + path)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode == http.StatusNotFound {
		return ""
	}
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s%s: %s, %v", host, path, response.Status, err)
	}
	return strings.TrimSpace(string(body))
}

func clientOf(t *testing.T, network, address string) *http.Client {
	transport := &http.Transport{MaxIdleConns: 2, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: polling.Timeout()}
}

func startNginx(t *testing.T, servers map[string]string) *http.Client {
	dir := t.TempDir()
	config := "daemon off; master_process off; pid nginx.pid; error_log stderr crit; events {}\nhttp { access_log off; root empty;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += kind + "_temp_path temp;\n"
	}
	for _, one := range servers {
		config += one
	}
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config+"}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	command := exec.Command(os.Getenv("SHOAL_UNPACKED")+"/usr/sbin/nginx", "-e", "stderr", "-p", dir, "-c", "nginx.conf")
	command.Dir, command.Stderr, command.SysProcAttr = dir, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		t.Fatalf("%v: run `bash hack/tools/setup.sh nginx`, and source hack/flags.sh", err)
	}
	t.Cleanup(func() { _, _ = command.Process.Kill(), command.Wait() })
	socket := filepath.Join(dir, "nginx.sock")
	polling.Soon(t, "nginx listens", func(context.Context) error {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return clientOf(t, "unix", socket)
}

// startGateway serves a table whose rules respond with the name of their Ingress.
func startGateway(t *testing.T, tb table.Table) *http.Client {
	for name := range tb.Rules {
		tb.Backends[name] = table.Backend{Status: http.StatusOK, Body: strings.Split(name, "/")[2]}
		tb.Rules[name].Backends[0].Backend = name
	}
	address := testport.Reserve(t)
	tb.Listeners[0].Bind = []string{address}
	g := gateway.New(slog.New(slog.DiscardHandler))
	t.Cleanup(func() { g.Drain(t.Context()) }) // which has ended by then
	if report, err := g.Apply(&tb); err != nil || len(report.Problems) > 0 {
		t.Fatal(report, err)
	}
	return clientOf(t, "tcp", address)
}

// nothing is a cluster without Services, Secrets and ConfigMaps.
type nothing struct{}

func (nothing) Service(types.NamespacedName) (services.Service, bool) {
	return services.Service{}, false
}

func (nothing) Secret(types.NamespacedName) (*corev1.Secret, error) { return nil, compile.ErrNotFound }

func (nothing) ConfigMap(types.NamespacedName) (*corev1.ConfigMap, error) {
	return nil, compile.ErrNotFound
}
