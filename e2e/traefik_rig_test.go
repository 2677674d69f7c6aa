package e2e

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/compose"
	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway"
	"shoal/mesh/services"
	"shoal/peer/network/gateway/compile"
)

// ownLoopback is a loopback address of this process alone, so that Traefik and the gateway can have fixed ports.
var ownLoopback = fmt.Sprintf("127.%d.%d.%d", 128+os.Getpid()>>16, os.Getpid()>>8&255, os.Getpid()&255)

// proxyPort stands for a port of Traefik's container, or with an offset for a port of the gateway.
func proxyPort(port int) string { return net.JoinHostPort(ownLoopback, strconv.Itoa(10000+port)) }

// mockDocker is the part of Docker's API that Traefik reads. Every container has the address 127.0.0.1.
type mockDocker struct {
	mu         sync.Mutex
	containers map[string]map[string]string // the labels, by name
	changed    chan struct{}
}

func (d *mockDocker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	type object = map[string]any
	w.Header().Set("Api-Version", "1.47")
	reply := func(value any) { _ = json.NewEncoder(w).Encode(value) } // Traefik has gone
	d.mu.Lock()
	containers := d.containers
	d.mu.Unlock()
	switch name := filepath.Base(filepath.Dir(r.URL.Path)); {
	case strings.HasSuffix(r.URL.Path, "/events"):
		for {
			_ = http.NewResponseController(w).Flush() // the context reports a lost client
			select {
			case <-d.changed:
				reply(object{"Type": "container", "Action": "start"})
			case <-r.Context().Done():
				return
			}
		}
	case name == "containers":
		list := []object{}
		for name := range containers {
			list = append(list, object{"Id": name})
		}
		reply(list)
	case containers[name] != nil:
		reply(object{
			"Id": name, "Name": "/" + name, "State": object{"Running": true, "Status": "running"}, "Config": object{"Labels": containers[name]},
			"HostConfig": object{}, "NetworkSettings": object{"Networks": object{"default": object{"IPAddress": "127.0.0.1"}}},
		})
	default:
		reply(object{})
	}
}

// realTraefik is a Traefik process that reads a mockDocker.
type realTraefik struct {
	docker *mockDocker
	loads  int
}

var entryPointAddress = regexp.MustCompile(`\.address=:(\d+)$`)

// startTraefik moves the entry points to ownLoopback. Traefik contacts only the mock and the containers, as long as the options define no
// certificate resolver.
func startTraefik(t *testing.T, options []string) *realTraefik {
	t.Helper()
	program, err := cached("tools/traefik.sh")
	if err != nil {
		t.Fatal(err)
	}
	if files, _ := filepath.Glob("/etc/traefik/traefik.*"); len(files) > 0 {
		t.Fatalf("Traefik would read %s instead of the test's options", files[0])
	}
	docker := &mockDocker{changed: make(chan struct{}, 1)}
	server := httptest.NewServer(docker)
	t.Cleanup(server.Close)
	arguments := []string{
		"--global.checkNewVersion=false", "--global.sendAnonymousUsage=false", "--providers.providersThrottleDuration=0",
		"--providers.docker.endpoint=tcp://" + server.Listener.Addr().String(),
		"--api.insecure", "--entrypoints.traefik.address=" + proxyPort(8080),
	}
	for _, option := range options {
		if found := entryPointAddress.FindStringSubmatch(option); found != nil {
			port, _ := strconv.Atoi(found[1]) // they are digits
			option = strings.TrimSuffix(option, ":"+found[1]) + proxyPort(port)
		}
		arguments = append(arguments, option)
	}
	var log strings.Builder
	command := exec.Command(program, arguments...)
	command.Dir = t.TempDir()
	command.Env = []string{"HOME=" + command.Dir, "XDG_CONFIG_HOME=" + command.Dir}
	command.Stdout = &log
	command.Stderr = &log
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // the signal comes when this thread ends, so no other test may take it
	t.Cleanup(runtime.UnlockOSThread)
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = command.Process.Kill(), command.Wait() // it was killed
		if text := log.String(); t.Failed() {
			t.Logf("the end of Traefik's log: %s", text[max(0, len(text)-1000):])
		}
	})
	return &realTraefik{docker: docker}
}

// load replaces the containers. Traefik switches its entry points one after another, so only the next change proves that all have switched.
func (r *realTraefik) load(t *testing.T, labels map[string]map[string]string) {
	t.Helper()
	for range 2 {
		r.loads++
		marker := fmt.Sprint("load", r.loads)
		containers := map[string]map[string]string{
			marker: {"traefik.enable": "true", "traefik.http.services." + marker + ".loadbalancer.server.port": "1"},
		}
		for name := range labels {
			containers[name] = labels[name]
		}
		r.docker.mu.Lock()
		r.docker.containers = containers
		r.docker.mu.Unlock()
		select {
		case r.docker.changed <- struct{}{}:
		default: // an event is waiting
		}
		api := newProxyClient("http", proxyPort(8080))
		polling.Until(t, 10*time.Millisecond, 2*time.Minute, "Traefik loads the labels", func(context.Context) error {
			if api.get("traefik", "/api/http/services/"+marker+"@docker", "") == "" {
				return fmt.Errorf("no service %s", marker)
			}
			return nil
		})
		api.CloseIdleConnections()
	}
}

// proxyClient sends every request to one address.
type proxyClient struct {
	*http.Client
	scheme string
}

func newProxyClient(scheme, address string) proxyClient {
	return proxyClient{scheme: scheme, Client: &http.Client{
		Timeout:       time.Minute,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // both proxies have only their self-signed certificate
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, address)
			},
		},
	}}
}

// get returns the page, or "" if it is not served. A user's password is the user's name.
func (c proxyClient) get(host, path, user string) string {
	request, err := http.NewRequest(http.MethodGet, c.scheme+"://"+host+path, nil)
	if err != nil {
		return ""
	}
	if user != "" {
		request.SetBasicAuth(user, user)
	}
	response, err := c.Do(request)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return ""
	}
	return string(page)
}

// convertedObjects are the Services and Secrets of a conversion.
type convertedObjects []compose.Object

func (all convertedObjects) Service(name types.NamespacedName) (services.Service, bool) {
	for _, object := range all {
		if s, is := object.Object.(*corev1.Service); is && s.Name == name.Name {
			return services.Service{Service: s}, true
		}
	}
	return services.Service{}, false
}

func (all convertedObjects) Secret(name types.NamespacedName) (*corev1.Secret, error) {
	for _, object := range all {
		if s, is := object.Object.(*corev1.Secret); is && s.Name == name.Name {
			return s, nil
		}
	}
	return nil, compile.ErrNotFound
}

func (convertedObjects) ConfigMap(types.NamespacedName) (*corev1.ConfigMap, error) {
	return nil, compile.ErrNotFound
}

// gatewayOffset is added to the gateway's ports.
const gatewayOffset = 1000

// serveConverted runs the gateway for the Ingresses of a conversion until stop. Each Service leads to its port of 127.0.0.1.
func serveConverted(t *testing.T, result *compose.Result) (stop func()) {
	t.Helper()
	class := &networkingv1.IngressClass{Spec: networkingv1.IngressClassSpec{Controller: compile.Controller}}
	class.Name = "shoal"
	cluster := compile.Cluster{IngressClasses: []*networkingv1.IngressClass{class}, Objects: convertedObjects(result.Objects), Orders: true}
	for _, object := range result.Objects {
		if ingress, is := object.Object.(*networkingv1.Ingress); is {
			ingress.Namespace = "shop"
			cluster.Ingresses = append(cluster.Ingresses, ingress)
		}
	}
	compiled := compile.Compile(cluster)
	for name, outcome := range compiled.Ingresses {
		if len(outcome.Problems) > 0 {
			t.Errorf("Ingress %s: %v", name, outcome.Problems)
		}
	}
	for name, backend := range compiled.Table.Backends {
		_, port, _ := strings.Cut(name, ":")
		backend.Endpoints = []string{"127.0.0.1:" + cmp.Or(port, "1")}
		compiled.Table.Backends[name] = backend
	}
	for i, listener := range compiled.Table.Listeners {
		compiled.Table.Listeners[i].Bind = []string{proxyPort(gatewayOffset + listener.Port)}
	}
	g := gateway.New(slog.New(slog.DiscardHandler))
	stop = func() {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		g.Drain(ended)
	}
	if report, err := g.Apply(&compiled.Table); err != nil || len(report.Problems) > 0 {
		stop()
		t.Fatal(report, err)
	}
	return stop
}
