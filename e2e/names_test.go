package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
)

const namesHeader = `
x-app: &app {image: "` + testImage + `", pull_policy: never, command: serve 8080, stop_grace_period: 1s}
networks: {default: {external: true, name: backend}}
services:
`

// selfChecked has a service that rolls, and whose health check hides the service's name in a variable.
const selfChecked = `
services:
  web:
    image: "` + testImage + `"
    pull_policy: never
    command: serve 8080
    stop_grace_period: 1s
    container_name: api
    environment: {APP_URL: "http://api:8080/"}
    healthcheck: {test: "e2e get $$APP_URL", timeout: 2s}
    volumes: ["assets:/assets:ro"]
volumes: {assets: {}}
`

// TestComposeNames covers what projects of different users share: the names on a network, and the gateway's ports.
func TestComposeNames(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 1)
	// tenant returns a project, and the environment of a user who may edit only its namespace.
	tenant := func(name, services string) (*project, string) {
		p := newProject(t, c, name, map[string]string{"compose.yaml": namesHeader + services})
		kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
		c.kubectl(t, "create", "namespace", name)
		c.kubectl(t, "create", "rolebinding", name, "-n", name, "--clusterrole=edit", "--user="+name)
		c.says(t, "kubeconfig", "--user", name, "-o", kubeconfig)
		polling.Until(t, often, soon, "the role applies", func(ctx context.Context) error {
			_, err := c.try(ctx, "", tools.kubectl, "get", "secrets", "-n", name, "--as="+name)
			return err
		})
		return p, "KUBECONFIG=" + kubeconfig
	}
	t.Run("a URL is refused while a published port has the gateway's", func(t *testing.T) {
		first := newProject(t, c, "first", map[string]string{"compose.yaml": namesHeader + `  web: {<<: *app, ports: ["80:8080"]}`})
		second, asSecond := tenant("second", `  web: {<<: *app, x-shoal: {url: "http://second.test", port: 8080}}`)
		first.peer(t, 0, "up --yes")
		wants(t, second.peer(t, 1, "up --yes"), "http://second.test/ cannot be served, because 80/TCP is taken by Service first/web-public")
		wants(t, second.peer(t, 1, "up --yes", asSecond), "80/TCP is taken by Service of another namespace")
		first.peer(t, 0, "down --yes")
	})
	rival, asRival := tenant("rival", `  fake: {<<: *app, container_name: "${NAME:-fake}"}`)
	shop, asShop := tenant("shop", `
  client: {<<: *app, extra_hosts: ["host.docker.internal:host-gateway"]}
  web:
    <<: *app
    deploy: {replicas: 2, endpoint_mode: dnsrr}
    x-shoal: {url: "http://shop.example.test", port: "${PORT:-8080}", sticky: "${STICKY:-yes}", basic_auth: {user: anna, password: "a b:c"}}`)
	infra, asInfra := tenant("infra", `  store: {<<: *app, container_name: shared-db, ports: ["8087:8080"]}`)
	rival.peer(t, 0, "up --yes", asRival)
	shop.peer(t, 0, "up --yes --allow plain-password", asShop)
	infra.peer(t, 0, "up --yes", asInfra)

	t.Run("an older project cannot take a name", func(t *testing.T) {
		rival.peer(t, 0, "up --yes", asRival, "NAME=shared-db")
		wants(t, shop.shell(t, "client", "for i in 1 2 3 4 5 6; do e2e get http://shared-db:8080/; done | sort | uniq -c"), "6 store")
		wants(t, shop.peer(t, 0, "why -n shop service/network-default", asShop), "shared-db (infra)", "fake (rival)")
	})
	t.Run("a name that two projects have is ambiguous for a third", func(t *testing.T) {
		late := newProject(t, c, "late", map[string]string{"compose.yaml": namesHeader + "  a: *app"})
		wants(t, late.peer(t, 0, "up --dry-run"), "several projects have them: shared-db (infra, rival)")
	})
	t.Run("replicas and the node", func(t *testing.T) {
		const count = `for name in tasks.web web; do nslookup -type=a $name. 127.0.0.11 | grep -c ^Name:; done; `
		wants(t, shop.shell(t, "client", count+"e2e get http://host.docker.internal:8087/"), "2\n2\nstore")
	})
	t.Run("a health check passes through the service's own name", func(t *testing.T) {
		p := newProject(t, c, "checked", map[string]string{"compose.yaml": selfChecked})
		p.peer(t, 0, "up --yes --timeout 2m")
		wants(t, p.shell(t, "web", "e2e get http://api:8080/"), "web")
	})
	t.Run("a password and sticky sessions", func(t *testing.T) { namesSticky(t, c) })
	t.Run("a password stays out of the pod, and off plain HTTP", func(t *testing.T) { namesHidePassword(t, c) })
	t.Run("URLs, the terminal and port-forward", func(t *testing.T) {
		sites, asSites := tenant("sites", sitesServices)
		namesURLs(t, sites, asSites)
	})
	t.Run("a host port displaces the gateway", func(t *testing.T) {
		p := newProject(t, c, "proxy", map[string]string{
			"compose.yaml": namesHeader + "  edge: {<<: *app, ports: [{target: 8080, published: 80, mode: host}]}",
		})
		wants(t, p.peer(t, 1, "up --yes"), "ingress controller serves 80/TCP", "--allow taken-port")
		p.peer(t, 0, "up --yes --allow taken-port")
		polling.Until(t, often, soon, "no Ingress has an address", func(ctx context.Context) error {
			out, err := c.try(ctx, "", tools.kubectl, "get", "ingresses", "-A", "-o", "jsonpath={..status.loadBalancer.ingress[*].ip}")
			if err == nil && strings.TrimSpace(out) != "" {
				return fmt.Errorf("the addresses are: %s", out)
			}
			return err
		})
		wants(t, p.peer(t, 1, "up --yes"), "--allow taken-port")
		polling.Until(t, often, soon, "the alerts name the pod", func(ctx context.Context) error {
			out, _ := c.Peers[0].Command(ctx, "alerts", "list") // the output tells
			if !strings.Contains(out, "Ingress shop/web is not served on port 80") || !strings.Contains(out, "Pod proxy/edge-") {
				return fmt.Errorf("the alerts are: %s", out)
			}
			return nil
		})
		wants(t, shop.peer(t, 0, "why -n shop ingress/web", asShop), "A pod of another namespace has port 80")
		wants(t, shop.peer(t, 0, "up --dry-run --allow plain-password", asShop), "http://shop.example.test/ is not served on "+c.Peers[0].Name)
	})
}

// withPasswords serves the password of its command line, and its health check passes only with that password.
const withPasswords = `
services:
  vault:
    image: "` + testImage + `"
    pull_policy: never
    entrypoint: [sh, -c, 'echo "$$0" >/tmp/given; exec e2e serve 8080', "${PASSWORD}"]
    healthcheck: {test: "read given </tmp/given; test $$given = '${PASSWORD}'", timeout: 2s}
    stop_grace_period: 1s
    x-shoal: {url: auto, port: 8080, basic_auth: {user: anna, password: "${PASSWORD}"}}
`

func namesHidePassword(t *testing.T, c *cluster) {
	const password = "hunter$$2"
	p := newProject(t, c, "vault", map[string]string{"compose.yaml": withPasswords, ".env": "PASSWORD='" + password + "'"})
	wants(t, p.peer(t, 0, "up --yes --timeout 2m"), "only over HTTPS")
	wants(t, p.shell(t, "vault", "cat /tmp/given"), password)
	if out := p.peer(t, 0, "ps --no-trunc") + p.peer(t, 0, "get pods,deployments -n vault -o yaml"); strings.Contains(out, "hunter") {
		t.Error(safety.Exposure.Errorf("the role view reads the password:\n%s", out))
	}
	host := strings.TrimSpace(c.kubectl(t, "get", "ingress", "vault", "-n", "vault", "-o", "jsonpath={.spec.rules[0].host}"))
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(address) // the transport has joined them
		return c.Outside.Dial(ctx, network, net.JoinHostPort(c.Peers[0].Address, port))
	}
	selfSigned := &tls.Config{InsecureSkipVerify: true}
	transport := &http.Transport{DialContext: dial, DisableKeepAlives: true, TLSClientConfig: selfSigned}
	for scheme, want := range map[string]int{"http": http.StatusPermanentRedirect, "https": http.StatusUnauthorized} {
		polling.Until(t, often, soon, fmt.Sprint(scheme, " responds with ", want), func(ctx context.Context) error {
			response, err := transport.RoundTrip(must1(http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+host+"/", nil))(t))
			if err != nil {
				return err
			}
			defer response.Body.Close()
			if response.StatusCode != want {
				return fmt.Errorf("the status is %d", response.StatusCode)
			}
			return nil
		})
	}
	p.peer(t, 0, "down --yes")
}

func namesSticky(t *testing.T, c *cluster) {
	jar, err := cookiejar.New(nil)
	must(t, err)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return c.Outside.Dial(ctx, network, net.JoinHostPort(c.Peers[0].Address, "80"))
	}
	client := &http.Client{Jar: jar, Timeout: requestTimeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	get := func(password string) (int, string) {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://shop.example.test/", nil)
		must(t, err)
		request.SetBasicAuth("anna", password)
		response, err := client.Do(request)
		must(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		must(t, err)
		return response.StatusCode, string(body)
	}
	if status, _ := get("a b"); status != http.StatusUnauthorized {
		t.Error(safety.Exposure.Errorf("a wrong password gets %d", status))
	}
	_, first := get("a b:c")
	for range 12 {
		if status, body := get("a b:c"); status != http.StatusOK || body != first {
			t.Errorf("%d %q follows %q", status, body, first)
		}
	}
}
