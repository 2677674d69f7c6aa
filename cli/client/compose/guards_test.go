package compose_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/peer/wire/releaseapi"
)

const withPassword = "basic_auth: {user: a, password: b}"

// wantAllowed checks that a risk ends all refusals of a project.
func (e example) wantAllowed(t *testing.T, risk string) {
	t.Helper()
	project, _, err := e.load(t)
	if err == nil {
		err = compose.Convert(compose.Input{Project: project, Allowed: []string{risk}}).Err()
	}
	if err != nil {
		t.Errorf("%s with --allow %s: %v", e.name, risk, err)
	}
}

func TestNothingLeadsAroundAPassword(t *testing.T) {
	web := func(keys string) string {
		return "services: {web: {image: a, " + keys + ", x-shoal: {url: a.example, port: 80, " + withPassword + "}}}"
	}
	examples := []example{
		{name: "the URL's port", compose: web(`ports: ["81:80"]`), refusals: []string{"write 127.0.0.1:81:80"}},
		{name: "with an address", compose: web(`ports: ["0.0.0.0:81:80"]`), refusals: []string{"--allow unprotected"}},
		{name: "on one node", compose: web(`ports: [{target: 80, published: "81", mode: host}]`), refusals: []string{"published port 81"}},
		{name: "the node's network", compose: web("network_mode: host"), refusals: []string{"open on its node"}},
		{name: "another port", compose: web(`ports: ["2222:22"]`), refusals: []string{"write 0.0.0.0 as its address"}},
		{name: "another port on purpose", compose: web(`ports: ["0.0.0.0:2222:22"]`)},
		{name: "loopback", compose: web(`ports: ["127.0.0.1:81:80"]`)},
		{name: "a preview", compose: web(`ports: ["81:80"]`), options: asPreview("example.net", false)},
	}
	run(t, examples)
	for _, e := range examples {
		e.wantAllowed(t, "unprotected")
	}
}

func TestPasswordsTravelEncrypted(t *testing.T) {
	plain := example{name: "http", compose: webWith("url: 'http://a.example', " + withPassword), refusals: []string{"--allow plain-password"}}
	run(t, []example{plain, {
		name: "auto", compose: webWith("url: auto, " + withPassword), remarks: []string{"public at https://", "only over HTTPS"},
		want: `Ingress/web: {metadata: {annotations: {"*/force-ssl-redirect": "true"}}, spec: {tls: [{hosts: [web-shop-*], secretName: null}]}}`,
	}})
	plain.wantAllowed(t, "plain-password")
}

func TestURLReplacesNoProtectedRoute(t *testing.T) {
	const rule = "traefik.http.routers.r.rule: 'Host(`a.example`)'"
	web := func(labels, more string) string {
		return "x-shoal: {ingress: labels}\nservices:\n  web: {image: a, labels: {" + rule + ", " + labels + "}, " +
			"x-shoal: {url: staging.example, port: 80, " + more + "}}"
	}
	const using, m = "traefik.http.routers.r.middlewares: m", ", traefik.http.middlewares.m."
	const allowlist = using + m + "ipallowlist.sourcerange: 10.0.0.0/8"
	open := []string{"the URL is open to everybody"}
	examples := []example{
		{name: "an allowlist", compose: web(allowlist, ""), refusals: []string{"with the middleware m"}},
		{name: "without the conversion", compose: strings.TrimPrefix(web(allowlist, ""), "x-shoal: {ingress: labels}"), refusals: open},
		{name: "a chain", compose: web(using+m+"chain.middlewares: n, traefik.http.middlewares.n.forwardauth.address: a", ""), refusals: open},
		{name: "another file's", compose: web(using+"@file", ""), refusals: open},
		{name: "client certificates", compose: web("traefik.http.routers.r.tls.options: a", ""), refusals: open},
		{name: "nginx-proxy", refusals: open, compose: "services: {web: {image: a, environment: [VIRTUAL_HOST=a.example, NETWORK_ACCESS=internal], " +
			"x-shoal: {url: staging.example}}}"},
		{name: "with a password", compose: web(allowlist, withPassword)},
		{name: "headers", compose: web(using+m+"headers.framedeny: 'true'", "")},
		{name: "disabled", compose: web(allowlist+", traefik.enable: 'false'", "")},
	}
	run(t, examples)
	for _, e := range examples {
		e.wantAllowed(t, "unprotected")
	}
}

func TestProfileHidesNoLoginOfAProxy(t *testing.T) {
	project := func(port string) string {
		return "x-shoal: {ingress: labels}\nservices:\n" +
			"  web: {image: a, expose: [80], labels: {traefik.http.routers.r.rule: 'Host(`a.example`)'}}\n" +
			"  proxy: {image: traefik, profiles: [edge], ports: ['" + port + "'], volumes: [/var/run/docker.sock:/var/run/docker.sock]}"
	}
	run(t, []example{
		{name: "behind a tunnel", compose: project("127.0.0.1:80:80"), refusals: []string{"--skip proxy"}},
		{name: "skipped", compose: project("127.0.0.1:80:80"), options: load.Options{Skip: []string{"proxy"}}},
		{name: "public", compose: project("80:80")},
	})
}

func TestRestrictionsOfAContainerAreNotDropped(t *testing.T) {
	secret := func(keys string) string {
		return "services: {a: {image: a, secrets: [{source: key, uid: '7', " + keys + "}]}}\nsecrets: {key: {environment: KEY}}"
	}
	files := map[string]string{".env": "KEY=a"}
	run(t, []example{
		{name: "only the owner reads", compose: secret("mode: 0400"), files: files, refusals: []string{"write `mode: 0444`"}},
		{name: "everybody reads", compose: secret("mode: 0444"), files: files},
		{name: "no mode", compose: secret(""), files: files},
		{
			name: "privileged", compose: "services: {a: {image: a, privileged: true, security_opt: [no-new-privileges]}}",
			refusals: []string{"remove one"},
		},
	})
}

func TestVolumeOfAnotherProjectNeedsConsent(t *testing.T) {
	e := example{compose: "services: {dump: {image: a, volumes: [rows:/rows]}}\nvolumes: {rows: {name: db_rows}}"}
	if losses := e.convert(t).Losses; len(losses) > 0 {
		t.Errorf("a name of its own needs consent: %v", losses)
	}
	e.cluster = compose.Cluster{Storage: releaseapi.Storage{Elsewhere: []string{"db_rows"}}}
	first := e.convert(t)
	if !strings.Contains(fmt.Sprint(first.Losses), "another namespace has the volume db_rows") {
		t.Errorf("the losses are %v", first.Losses)
	}
	for _, object := range first.Objects {
		if claim, is := object.Object.(*corev1.PersistentVolumeClaim); is {
			e.cluster.Claims = append(e.cluster.Claims, *claim)
		}
	}
	if losses := e.convert(t).Losses; len(losses) > 0 {
		t.Errorf("an existing claim needs consent: %v", losses)
	}
}
