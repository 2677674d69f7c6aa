package e2e

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	admissionv1 "k8s.io/api/admission/v1"
	certutil "k8s.io/client-go/util/cert"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/s3server"
	"shoal/internal/testkit/safety"
	"shoal/sim/lab"
)

const (
	// internetAddress is on the loopback interface of the lab's outside machine, where only the proxy reaches it.
	internetAddress = "203.0.113.5"
	proxyAddress    = outsideAddress + ":3128"
)

// internet is the certificate of all servers in the proxy test. The peers trust it through the file.
type internet struct {
	file        string
	chain, key  []byte
	certificate tls.Certificate
}

func newInternet(t *testing.T) internet {
	i := internet{file: filepath.Join(t.TempDir(), "ca.pem")}
	var err error
	i.chain, i.key, err = certutil.GenerateSelfSignedCertKey(internetAddress, nil, []string{"inside.proxied.svc", "shop.test"})
	must(t, err)
	i.certificate, err = tls.X509KeyPair(i.chain, i.key)
	must(t, errors.Join(err, os.WriteFile(i.file, i.chain, 0o600)))
	return i
}

// variables name none of the cluster's own addresses.
func (i internet) variables() []string {
	const proxy = "http://anna:secret@" + proxyAddress
	return []string{"HTTP_PROXY=" + proxy, "HTTPS_PROXY=" + proxy, "NO_PROXY=", "no_proxy=198.51.100.0/24", "SSL_CERT_FILE=" + i.file}
}

func (c *endpointLab) listenAt(t *testing.T, address string) (listener net.Listener) {
	must(t, c.Outside.Do(func() (err error) {
		listener, err = net.Listen("tcp", address)
		return err
	}))
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// serveInternet serves a registry and OIDC discovery over HTTP and HTTPS, and returns a function that waits for a request to a path.
func (c *endpointLab) serveInternet(t *testing.T) (requested func(path string)) {
	_, err := c.on(t.Context(), c.Outside, "ip", "address", "add", internetAddress+"/32", "dev", "lo")
	must(t, err)
	mux := http.NewServeMux()
	mux.Handle("/v2/", registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	mux.HandleFunc("/alerts", func(http.ResponseWriter, *http.Request) {})
	for _, issuer := range []string{"/api-issuer", "/site-issuer"} {
		mux.HandleFunc(issuer+"/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"issuer":"%[1]s","authorization_endpoint":"%[1]s/auth","jwks_uri":"%[1]s/keys"}`, "https://"+internetAddress+issuer)
		})
	}
	var paths sync.Map
	server := &http.Server{ReadHeaderTimeout: soon, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		paths.Store(r.URL.Path, true)
		mux.ServeHTTP(w, r)
	})}
	secure := tls.NewListener(c.listenAt(t, internetAddress+":443"), &tls.Config{Certificates: []tls.Certificate{c.internet.certificate}})
	for _, listener := range []net.Listener{secure, c.listenAt(t, internetAddress+":80")} {
		go func() { _ = server.Serve(listener) }() // ends with the test
	}
	t.Cleanup(func() { _ = server.Close() })
	return func(path string) {
		t.Helper()
		polling.Until(t, often, soon, "a request for "+path, func(context.Context) error {
			if _, found := paths.Load(path); !found {
				return errNotYet
			}
			return nil
		})
	}
}

func (c *endpointLab) proxyOutsideOnly(t *testing.T) {
	ns, requested := c.namespace(t, "proxied"), c.serveInternet(t)
	direct := &http.Transport{DialContext: c.Outside.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	image, err := tarball.ImageFromPath(tools.image, nil)
	must(t, err)
	must(t, remote.Write(name.MustParseReference(internetAddress+"/app:1"), image, remote.WithTransport(direct)))
	pod := "{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: {terminationGracePeriodSeconds: 1, containers: [{name: main, image: %q, " +
		"args: [serve, '8080'], startupProbe: {httpGet: {port: 8080}, periodSeconds: 1, failureThreshold: 60}, " +
		"readinessProbe: {grpc: {port: 8081}, periodSeconds: 1}}]}}"

	// The proxy has been down since the peers started.
	c.settingRefused(t, "alert-webhook", "http://"+internetAddress+"/alerts", "proxyconnect tcp: dial tcp "+proxyAddress)
	c.apply(t, ns, fmt.Sprintf(pod, "early", internetAddress+"/other:1"))
	c.eventSays(t, ns, "early", "Failed", "proxy", proxyAddress)

	dir := t.TempDir()
	config := fmt.Sprintf("Listen %s\nPort 3128\nBasicAuth anna secret\nLogFile %q\nLogLevel Connect\nMaxClients 100\nTimeout 600\n",
		outsideAddress, dir+"/log")
	must(t, os.WriteFile(dir+"/config", []byte(config), 0o600))
	c.daemonOutside(t, proxyAddress, "tinyproxy", "-d", "-c", dir+"/config")

	c.apply(t, ns, fmt.Sprintf(pod, "app", internetAddress+"/app:1"))
	c.podIs(t, ns, "app", "ready", ready)
	wants(t, c.peer(t, c.Peers[1], "set", "alert-webhook", "http://"+internetAddress+"/alerts"), "a test was delivered")
	c.peer(t, c.Peers[1], "set", "alert-webhook", "off")
	c.backupThroughProxy(t)
	c.loginsThroughProxy(t, ns, direct, requested)
	c.trafficInside(t, ns)

	for _, request := range regexp.MustCompile(`Request \(file descriptor \d+\): (.*)`).FindAllStringSubmatch(read(t, dir+"/log"), -1) {
		if !strings.Contains(request[1], internetAddress) {
			t.Errorf("the proxy got %s", request[1])
		}
	}
	wants(t, read(t, dir+"/log"), "CONNECT "+internetAddress+":443", "POST http://"+internetAddress+"/alerts", internetAddress+":9000/backups")
	if text := read(t, c.Peers[0].Log); !strings.Contains(text, "using an HTTP proxy") || strings.Contains(text, "anna:secret") {
		t.Error(safety.Exposure.Errorf("the peer's log does not name the proxy, or has its password"))
	}
}

func (c *endpointLab) backupThroughProxy(t *testing.T) {
	storage := s3server.Start(t, "backups")
	go lab.Forward(c.listenAt(t, internetAddress+":9000"), func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", storage.Address)
	})
	c.kubectl(t, "-n", "kube-system", "create", "secret", "generic", "backup-bucket",
		"--from-literal=AWS_ACCESS_KEY_ID="+s3server.AccessKey, "--from-literal=AWS_SECRET_ACCESS_KEY="+s3server.SecretKey)
	key := regexp.MustCompile(`age1\w+`).FindString(c.peer(t, c.Peers[0], "backup", "key", filepath.Join(t.TempDir(), "key")))
	c.peer(t, c.Peers[0], "set", "backup-key", key)
	c.peer(t, c.Peers[0], "set", "backup-to", "s3://backups/lab?endpoint=http://"+internetAddress+":9000")
	c.peer(t, c.Peers[0], "backup", "create")
	if stored, _ := filepath.Glob(filepath.Join(storage.Dir, "backups/lab/*")); len(stored) == 0 {
		t.Error("the bucket has no backup")
	}
	c.peer(t, c.Peers[0], "set", "backup-to", "off")
}

// loginsThroughProxy has the API, the gateway and the ACME client each ask their server.
func (c *endpointLab) loginsThroughProxy(t *testing.T, ns string, direct *http.Transport, requested func(path string)) {
	c.kubectl(t, "-n", "kube-system", "create", "configmap", "authentication", "--from-literal=config.yaml=---\n"+
		`{apiVersion: apiserver.config.k8s.io/v1, kind: AuthenticationConfiguration, jwt: [{issuer: {url: "https://`+internetAddress+
		`/api-issuer", audiences: [shoal]}, claimMappings: {username: {claim: sub, prefix: "people:"}}}]}`)
	requested("/api-issuer/.well-known/openid-configuration")
	c.kubectl(t, "-n", "kube-system", "delete", "configmap", "authentication")

	c.peer(t, c.Peers[0], "set", "acme-directory", "https://"+internetAddress+"/acme")
	c.peer(t, c.Peers[0], "set", "acme-email", "admin@example.test")
	c.apply(t, ns, fmt.Sprintf(`
{apiVersion: v1, kind: Secret, metadata: {name: shop}, type: kubernetes.io/tls, stringData: {tls.crt: %q, tls.key: %q}}
---
{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {issuer: "https://%s/site-issuer", client-id: a, client-secret: b, allow: "*"}}
---
{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {ports: [{port: 80}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, annotations: {shoal.io/login: login}}
spec:
  tls: [{hosts: [shop.test], secretName: shop}, {hosts: [new.example.com], secretName: ordered}]
  rules:
  - {host: shop.test, http: &paths {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}
  - {host: new.example.com, http: *paths}
`, c.internet.chain, c.internet.key, internetAddress))
	requested("/acme")
	browser := direct.Clone()
	browser.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return c.Outside.Dial(ctx, network, c.Peers[0].Address+":443")
	}
	polling.Until(t, often, soon, "the site redirects to its issuer", func(ctx context.Context) error {
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://shop.test/", nil)
		request.Header = http.Header{"Accept": {"text/html"}, "Sec-Fetch-Mode": {"navigate"}}
		response, err := browser.RoundTrip(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if !strings.Contains(response.Header.Get("Location"), "/site-issuer/auth") {
			return errors.New(response.Status)
		}
		return nil
	})
	c.peer(t, c.Peers[0], "set", "acme-email", "off")
}

// trafficInside uses a webhook, an aggregated API, the kubelet API, the pod proxy and the CLI. The proxy's log must show none of them.
func (c *endpointLab) trafficInside(t *testing.T, ns string) {
	secure := func(string) tls.Certificate { return c.internet.certificate }
	server := c.serveOutside(t, secure, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		var review admissionv1.AdmissionReview
		if json.NewDecoder(r.Body).Decode(&review) != nil || review.Request == nil {
			fmt.Fprint(w, `{"kind":"APIResourceList","apiVersion":"v1","groupVersion":"inside.example/v1","resources":[]}`)
			return
		}
		review.Response = &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: true, Warnings: []string{"the webhook was called"}}
		_ = json.NewEncoder(w).Encode(review)
	}))
	host, port, _ := net.SplitHostPort(server)
	c.apply(t, ns, fmt.Sprintf(`
{apiVersion: v1, kind: Service, metadata: {name: inside}, spec: {ports: [{port: 443}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: inside, labels: {kubernetes.io/service-name: inside}}, addressType: IPv4,
  ports: [{name: "", port: %[2]s}], endpoints: [{addresses: [%[1]s], conditions: {ready: true}}]}
---
{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.inside.example}, spec: {group: inside.example, version: v1,
  groupPriorityMinimum: 100, versionPriority: 1, caBundle: %[3]s, service: {namespace: proxied, name: inside}}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: inside}, webhooks: [{name: a.inside.example,
  admissionReviewVersions: [v1], sideEffects: None, clientConfig: {caBundle: %[3]s, service: {namespace: proxied, name: inside}},
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [resourcequotas]}]}]}
`, host, port, base64.StdEncoding.EncodeToString(c.internet.chain)))
	for _, peer := range c.Peers[:3] {
		for want, args := range map[string][]string{
			"the webhook was called": {"create", "quota", "any", "--dry-run=server"},
			"inside.example/v1":      {"get", "--raw", "/apis/inside.example/v1"},
			"True":                   {"get", "apiservice", "v1.inside.example"},
			"serving":                {"logs", "app"},
			"variables: 0":           {"exec", "app", "--", "sh", "-c", "echo variables: $(env | grep -ci proxy)"},
			"app":                    {"get", "--raw", "/api/v1/namespaces/proxied/pods/app:8080/proxy/"},
		} {
			polling.Until(t, often, soon, fmt.Sprint(args, " on ", peer.Name), func(ctx context.Context) error {
				// As from a shell on the node that has the variables too.
				command := exec.CommandContext(ctx, tools.peer, append([]string{args[0], "-n", ns}, args[1:]...)...)
				command.Env = append(c.internet.variables(), "SHOAL_DATA_DIR="+peer.Dir, "HOME="+c.Dir)
				out, err := runOn(peer.Host, command)
				if err == nil && !strings.Contains(out, want) {
					err = errors.New(out)
				}
				return err
			})
		}
	}
	c.kubectl(t, "delete", "apiservice/v1.inside.example", "validatingwebhookconfiguration/inside")
}
