package compose_test

// These tests have the keys that are refused because a deployment would succeed, and do something else than Docker.

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/peer/wire/releaseapi"
)

func TestHealthyDependencyNeedsAHealthCheck(t *testing.T) {
	file := func(dependency, db string) string {
		return fmt.Sprintf("services: {migrate: {image: a, depends_on: {db: {%s}}}, db: {image: a%s}}", dependency, db)
	}
	images := map[string]compose.Image{"db": {Reference: "a@sha256:1"}}
	const healthy = "condition: service_healthy"
	run(t, []example{
		{name: "none", compose: file(healthy, ""), images: images, refusals: []string{"depends_on.db: db has no health check"}},
		{name: "one in the file", compose: file(healthy, ", healthcheck: {test: [CMD, check]}"), images: images},
		{name: "started", compose: file("condition: service_started", ""), images: images},
		{name: "optional", compose: file(healthy+", required: false", ""), images: images, remarks: []string{"healthy as soon as it runs"}},
		{name: "an unknown image", compose: file(healthy, "")},
	})
}

func TestForwardedHeadersNeedTrustedProxies(t *testing.T) {
	file := proxied(`"--entrypoints.web.address=:80", "--entrypoints.web.forwardedHeaders.trustedIPs=192.0.2.0/24"`, hostRule)
	trusting := func(trusts *bool) compose.Cluster {
		return compose.Cluster{Sites: &releaseapi.Sites{TrustsProxies: trusts}}
	}
	replaced := []string{"the setting trusted-proxies replaces it"}
	run(t, []example{
		{name: "off", compose: file, cluster: trusting(new(false)), refusals: []string{"`peer set trusted-proxies CIDRS`"}},
		{name: "on", compose: file, cluster: trusting(new(true)), remarks: replaced},
		{name: "unknown", compose: file, cluster: trusting(nil), remarks: replaced},
	})
}

func TestRouterGetsNoRequestsOfAnotherService(t *testing.T) {
	file := func(rule string) string {
		return edit(proxied("", "routers.r.rule="+rule), "services:", `services:
  api: {image: a, expose: [80], labels: [traefik.enable=true, "traefik.http.routers.api.rule=Host('a.example') && PathPrefix('/api')"]}`)
	}
	run(t, []example{
		{name: "the longer path has the longer rule", compose: file("Host('a.example')")},
		{
			name: "it has the shorter rule", compose: file("Host('a.example') || Host('www.a.example') || Host('old.a.example')"),
			refusals: []string{"router api would get its requests, although Traefik prefers the longer rule of router r"},
		},
	})
}

func TestDeliveredDirectoryDoesNotStopArriving(t *testing.T) {
	const site = `services: {web: {image: a, volumes: ["./html:/html"]%s}}`
	page := map[string]string{"html/index.html": "1"}
	for name, c := range map[string]struct {
		before  map[string]string
		keys    string
		refused bool
	}{
		"it was delivered":   {before: page, refused: true},
		"it is data now":     {before: page, keys: ", x-shoal: {data: [/html]}"},
		"it has begun empty": {},
	} {
		cluster := deployed(t, example{compose: fmt.Sprintf(site, ""), files: c.before})
		project, _, err := example{compose: fmt.Sprintf(site, c.keys), files: page}.load(t)
		if err != nil {
			t.Fatal(err)
		}
		for source, local := range project.Paths {
			local.Size = compose.MaxUploadSize + 1
			project.Paths[source] = local
		}
		err = compose.Convert(compose.Input{Project: project, Cluster: cluster}).Err()
		if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "the edits of ./html cannot be delivered any more") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOverlappingMountsShowTheSameFiles(t *testing.T) {
	files := map[string]string{"site/index.html": "1", "data/cert.pem": "1"}
	nested := func(keys string) string {
		return `services: {php: {image: a, volumes: ["./site/uploads:/u"]}, web: {image: a, scale: 2, ` + keys + `}}`
	}
	split := func(keys string) string {
		return `services: {acme: {image: a, volumes: ["./data:/d"], x-shoal: {data: [/d]}}, web: {image: a, volumes: ["./data/cert.pem:/c:ro"]` +
			keys + "}}"
	}
	run(t, []example{
		{name: "replicas miss a claim", files: files, compose: nested(`volumes: ["./site:/s:ro"]`), refusals: []string{"/s/uploads would not show"}},
		{name: "they mount it", files: files, compose: nested(`volumes: ["./site:/s:ro", "./site/uploads:/s/uploads:ro"]`)},
		{name: "they do without", files: files, compose: nested(`volumes: ["./site:/s:ro"], tmpfs: [/s/uploads]`), want: `pod/web: {affinity: null}`},
		{name: "a file beside its claim", files: files, compose: split(""), refusals: []string{"/c is a copy from this machine"}},
		{name: "the user edits it", files: files, compose: split(", x-shoal: {sync: [/c]}"), remarks: []string{"/c is a copy from this machine"}},
	})
}

func TestHolderOfAWebPortKeepsIt(t *testing.T) {
	const file = `services: {b: {image: a, ports: ["80:80"]}}`
	cluster := func(addresses ...corev1.LoadBalancerIngress) compose.Cluster {
		cluster := nodes("amd64")
		cluster.Gateway = true
		for _, object := range (example{compose: file}).convert(t).Objects {
			if service, is := object.Object.(*corev1.Service); is {
				service.Status.LoadBalancer.Ingress = addresses
				cluster.NamespaceServices = append(cluster.NamespaceServices, *service)
			}
		}
		return cluster
	}
	run(t, []example{
		{
			name: "it came first", compose: file, cluster: cluster(corev1.LoadBalancerIngress{IP: "192.0.2.1"}),
			remarks: []string{"no Ingress is served"},
		},
		{name: "it has no address", compose: file, cluster: cluster(), refusals: []string{"the built-in ingress controller serves 80/TCP"}},
	})
}
