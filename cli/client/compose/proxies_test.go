package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

// e2e.TestConversionAgreesWithTraefik sends requests to the real Traefik and to the gateway.

const (
	hostRule = "routers.r.rule=Host('a.example')"
	login    = "middlewares.login.basicauth.users=a:x"
	// bothPorts are the usual entry points.
	bothPorts = `"--entrypoints.web.address=:80", "--entrypoints.websecure.address=:443"`
)

// proxied is a project with Traefik, and a service with labels. ' stands for a backquote.
func proxied(command string, labels ...string) string {
	return strings.ReplaceAll(fmt.Sprintf(`
x-shoal: {ingress: labels}
services:
  proxy: {image: "traefik:v3", command: [%s], ports: ["80:80", "443:443"], volumes: ["/var/run/docker.sock:/s", "./acme:/acme"]}
  web: {image: a, expose: [81], depends_on: [proxy], labels: ["traefik.http.%s"]}`, command, strings.Join(labels, `", "traefik.http.`)), "'", "`")
}

func TestConvertProxyLabels(t *testing.T) {
	examples := []example{{
		name: "Traefik",
		compose: proxied(`"--entrypoints.tls.address=:443", "--entrypoints.web.address=:80"`,
			"routers.plain.rule=Host('A.example')", "routers.plain.middlewares=up", "routers.plain.entrypoints=web",
			"middlewares.up.redirectScheme.scheme=https", hostRule, "routers.r.entryPoints=tls", "routers.r.middlewares=all@docker",
			"middlewares.all.chain.middlewares=login,lan", "middlewares.login.basicauth.users=a:$$apr1$$x,b:y",
			"middlewares.lan.ipallowlist.sourcerange=10.0.0.0/8, 192.0.2.1", "routers.api.rule=Host('a.example') && PathPrefix('/api/')",
			"routers.api.middlewares=cut", "middlewares.cut.stripprefix.prefixes=/api", "services.s.loadbalancer.server.port=3000"),
		remarks: []string{"services.proxy: not deployed", "public at https://a.example/"},
		want: `
Deployment/proxy: null
Ingress/web-plain-1: null
Secret/web-users-*: {text: {auth: "a:$apr1$x\nb:y\n"}}
Ingress/web-r-1:
  metadata: {annotations: {"*/auth-secret": web-users-*, "*/allowlist-source-range": "10.0.0.0/8,192.0.2.1", "*/ssl-redirect": "true"}}
  spec: {tls: [{hosts: [a.example]}], rules: [{http: {paths: [{path: /, backend: {service: {port: {number: 3000}}}}]}}]}
Ingress/web-api-1: {metadata: {annotations: {"*/rewrite-target": /$2}}, spec: {tls: null}}`,
	}, {
		name: "a service that Traefik would not expose", compose: proxied(`"--providers.docker.exposedByDefault=false"`, hostRule),
		want: `Ingress/*: null`,
	}, {
		name: "nginx-proxy",
		compose: `
x-shoal: {ingress: labels}
services:
  proxy: {image: nginxproxy/nginx-proxy, ports: ["80:80", "443:443"], volumes: ["/var/run/docker.sock:/tmp/docker.sock"]}
  web: {image: a, environment: {VIRTUAL_HOST: "a.example,b.example", VIRTUAL_PORT: 8080, LETSENCRYPT_HOST: a.example}}`,
		want: `
Deployment/proxy: null
Ingress/web-host-1: {spec: {tls: [{hosts: [a.example]}]}}
Ingress/web-host-2: {spec: {tls: null, rules: [{host: b.example, http: {paths: [{backend: {service: {port: {number: 8080}}}}]}}]}}`,
	}}
	for refusal, text := range map[string]string{
		"forwardauth.address of the middleware m": proxied("", hostRule, "routers.r.middlewares=m", "middlewares.m.forwardauth.address=http://sso"),
		"the middleware sso@file is not defined":  proxied("", hostRule, "routers.r.middlewares=sso@file"),
		"has more than Host, Path and PathPrefix": proxied("", hostRule+" && ClientIP('10.0.0.1')"),
		"tls.options has no equivalent":           proxied("", hostRule, "routers.r.tls.options=mutual"),
		"the entry point lan is not port 80":      proxied(`"--entrypoints.lan.address=10.0.0.1:80"`, hostRule, "routers.r.entrypoints=lan"),
		"could hold a login: entrypoints.web":     proxied(bothPorts+", --entrypoints.web.http.middlewares=sso", hostRule),
		"could hold a login: /etc/traefik":        strings.Replace(proxied("", hostRule), ":/acme", ":/etc/traefik", 1),
		"cannot be served":                        proxied("", "routers.r.rule=Host('')"),
	} {
		examples = append(examples, example{name: refusal, compose: text, refusals: []string{refusal}})
	}
	run(t, examples)
}

func TestConvertAccessLogAndCompression(t *testing.T) {
	const (
		neither = `Ingress/*: {metadata: {annotations: null}}`
		logs    = `Ingress/*: {metadata: {annotations: {shoal.io/access-log: "true", shoal.io/compress: null}}}`
		both    = `Ingress/*: {metadata: {annotations: {shoal.io/access-log: "true", shoal.io/compress: "true"}}}`
		quiet   = bothPorts + ", --accesslog, --entrypoints.web.observability.accessLogs=false"
	)
	service := func(keys string) string { return "services: {web: {image: a, expose: [81], x-shoal: {" + keys + "}}}" }
	compressed := proxied("--accesslog.format=json", hostRule, "routers.r.middlewares=m", "middlewares.m.compress=true")
	run(t, []example{
		{name: "by default", compose: service("url: http://a.example"), want: neither},
		{name: "x-shoal", compose: service("url: http://a.example, access_log: true, compress: true"), want: both},
		{name: "no URL", compose: service("access_log: true, compress: true"), refusals: []string{"access_log", "compress"}},
		{name: "no boolean", compose: service("url: http://a.example, compress: gzip"), refusals: []string{"write true or false"}},
		{name: "Traefik", compose: compressed, want: both},
		{name: "overridden", compose: edit(compressed, "expose:", "x-shoal: {compress: false}, expose:"), want: logs},
		{name: "turned off", compose: proxied("--accesslog=false", hostRule), want: neither},
		{name: "off for the router", compose: proxied("--accesslog", hostRule, "routers.r.observability.accesslogs=false"), want: neither},
		{name: "off for the entry point", compose: proxied(quiet, hostRule, "routers.r.entrypoints=web"), want: neither},
		{
			name: "on for the router", want: logs,
			compose: proxied(quiet, hostRule, "routers.r.entrypoints=web", "routers.r.observability.accesslogs=true"),
		},
		{
			name: "filtered", compose: proxied("--accesslog.filters.statuscodes=500-599", hostRule), want: neither,
			remarks: []string{"ignored: the filtered access log of proxy"},
		},
	})
}

// edit replaces pairs of texts.
func edit(text string, pairs ...string) string {
	return strings.ReplaceAll(strings.NewReplacer(pairs...).Replace(text), "'", "`")
}

func TestTraefikProxyIsUnderstoodOrRefused(t *testing.T) {
	plain := proxied("", hostRule)
	with := func(keys string) string { return edit(plain, `image: "traefik:v3",`, `image: "traefik:v3", `+keys+",") }
	loopback := edit(plain, `"80:80"`, `"127.0.0.1:80:80"`)
	examples := []example{{
		name: "options that restrict nothing",
		compose: edit(proxied(bothPorts+`, --log.level, DEBUG, --accesslog, --api.insecure=true, --metrics.prometheus=true, --providers.docker,
    "--entryPoints.metrics.address=:8082", --entrypoints.websecure.http3, --certificatesresolvers.le.acme.storage=/data/acme.json,
    --certificatesresolvers.le.acme.dnschallenge.provider=x, "--entrypoints.web.forwardedHeaders.trustedIPs=192.0.2.0/24",
    "--entrypoints.web.proxyProtocol.trustedIPs=192.0.2.0/24"`, hostRule),
			`"./acme:/acme"]`, `"./data:/data", "/etc/localtime:/etc/localtime"], environment: [CF_DNS_API_TOKEN=x, TRAEFIK_DASHBOARD_USERS=x]`),
		remarks: []string{"the setting trusted-proxies replaces it", "the setting proxy-protocol replaces it", "ignored: dnsChallenge"},
		want:    `Ingress/web-r-1: {metadata: {annotations: {shoal.io/access-log: "true", "nginx*": null}}, spec: {tls: null}}`,
	}, {
		name:    "another port in the container",
		compose: edit(proxied(`"--entrypoints.web.address=:8000"`, hostRule), `"80:80"`, `"80:8000"`), want: `Ingress/web-r-1: {}`,
	}, {
		name: "the dashboard",
		compose: with(`labels: ["traefik.http.routers.d.rule=Host('t.example') && (Path('/a') || Path('/b'))",
    traefik.http.routers.d.service=api@internal]`),
		want: `Ingress/web-r-1: {}`,
	}, {
		name: "--skip accepts the proxy", compose: loopback, options: load.Options{Skip: []string{"proxy"}},
		remarks: []string{"Traefik is not among the enabled services"}, want: `Ingress/web-r-1: {}`,
	}, {
		name: "a refusal leaves the deployed routes", compose: loopback, cluster: deployed(t, example{compose: plain}),
		refusals: []string{"stay public until then; `peer delete ingress -n NAMESPACE -l compose.shoal.io/project=shop`"},
	}, {
		name:    "the variables of another proxy",
		compose: edit(plain, "labels: [", "environment: [VIRTUAL_HOST=b.example], labels: [traefik.enable=false, "),
		want:    `Ingress/*: null`,
	}}
	for _, value := range []string{"False", "0", "no", ""} {
		examples = append(examples,
			example{name: "enable=" + value, compose: edit(plain, "labels: [", "labels: [traefik.enable="+value+", "), want: `Ingress/*: null`},
			example{name: "default=" + value, compose: proxied("--providers.docker.exposedByDefault="+value, hostRule), want: `Ingress/*: null`})
	}
	for refusal, text := range map[string]string{
		"port 80 of proxy is published only on 127.0.0.1:80":  loopback,
		"port 80 of proxy is published only on 100.64.0.1:80": edit(plain, `"80:80"`, `"100.64.0.1:80:80"`),
		"port 80 of proxy is published only on :8080":         edit(plain, `"80:80"`, `"8080:80"`),
		"port 80 of proxy is not published":                   edit(plain, `"80:80", `, ""),
		"a login: /etc/traefik":                               edit(plain, "./acme:/acme", "config:/etc/traefik") + "\nvolumes: {config: {}}",
		"a login: /traefik.yml":                               with("secrets: [{source: s, target: /traefik.yml}]") + "\nsecrets: {s: {file: s}}",
		"a login: /acme":                                      with("working_dir: /acme"),
		"a login: the image example/traefik":                  edit(plain, "traefik:v3", "example/traefik"),
		"a login: its command":                                with(`entrypoint: [/start.sh]`),
		"a login: providers.file.filename":                    with("entrypoint: [traefik, -providers.file.filename=/a]"),
		"a login: providers.docker.constraints":               with("environment: [TRAEFIK_PROVIDERS_DOCKER_CONSTRAINTS=a]"),
		"a login: configfile":                                 proxied("--configFile=/acme/a.yml", hostRule),
		"a login: providers.redis.endpoints":                  proxied("--providers.redis.endpoints=a", hostRule),
		"a login: entrypoints.web.proxyprotocol.insecure":     proxied(bothPorts+", --entrypoints.web.proxyProtocol.insecure", hostRule),
		"a login: entrypoints.web.http.future":                proxied(bothPorts+", --entrypoints.web.http.future=1", hostRule),
		"traefik.http.router.r.middlewares has no equivalent": proxied("", hostRule, "router.r.middlewares=login", login),
		"services define the middleware login differently": proxied("", hostRule, "routers.r.middlewares=login", login) +
			"\n  other: {image: a, labels: [traefik.enable=false, traefik.http.middlewares.login.compress=true]}",
		"router r would serve requests that Traefik gives to the stricter router block": with(
			`labels: ["traefik.http.routers.block.rule=PathPrefix('/metrics')", traefik.http.routers.block.middlewares=deny@file]`),
	} {
		examples = append(examples, example{name: refusal, compose: text, refusals: []string{refusal}})
	}
	run(t, examples)
}

// A partial `peer up` drops the findings of other services, but those about the proxy concern every service that has a route.
func TestProxyRefusalConcernsServicesWithRoutes(t *testing.T) {
	result := example{compose: proxied("--providers.file.filename=/a", hostRule) + "\n  db: {image: a}"}.convert(t)
	if last := result.Findings[len(result.Findings)-1]; last.Severity != compose.Refusal || last.Key != compose.IngressKey {
		t.Errorf("the last finding is %s", last)
	}
	if !result.HasRoutes(map[string]bool{"web": true}) || result.HasRoutes(map[string]bool{"db": true}) {
		t.Error("only web has a route")
	}
}

func TestTraefikRoutesKeepTheirRestrictions(t *testing.T) {
	const forced = `Ingress/web-r-1: {metadata: {annotations: {"*/force-ssl-redirect": "true"}}, spec: {tls: [{hosts: [a.example]}]}}`
	const entryTLS = bothPorts + ", --entrypoints.websecure.http.tls.certresolver=le"
	run(t, []example{{
		name: "a guarded prefix matches as a string",
		compose: proxied("", hostRule, "routers.wp.rule=Host('a.example') && PathPrefix('/wp-login')", "routers.wp.middlewares=lan",
			"middlewares.lan.ipallowlist.sourcerange=192.0.2.0/24", "routers.open.rule=Host('a.example') && PathPrefix('/open')"),
		remarks: []string{"public at http://a.example/wp-login, only from 192.0.2.0/24"},
		want: `
Ingress/web-wp-1: {spec: {rules: [{http: {paths: [{path: /wp-login, pathType: ImplementationSpecific}]}}]}}
Ingress/web-open-1: {metadata: {annotations: null}, spec: {rules: [{http: {paths: [{path: /open, pathType: Prefix}]}}]}}`,
	}, {
		name: "an exact path stays exact beside stripprefix",
		compose: proxied("", "routers.up.rule=Host('a.example') && Path('/up')", "routers.api.rule=Host('a.example') && PathPrefix('/api')",
			"routers.api.middlewares=cut", "middlewares.cut.stripprefix.prefixes=/api"),
		want: `Ingress/web-up-1: {spec: {rules: [{http: {paths: [{path: "/(?-i)up$"}]}}]}}`,
	}, {
		name:    "TLS and the redirect of the entry points",
		compose: proxied(entryTLS+", --entrypoints.web.http.redirections.entrypoint.to=websecure", hostRule, "routers.r.middlewares=login", login),
		remarks: []string{"public at https://a.example/, with a password"}, want: forced,
	}, {
		name: "the default entry point", compose: proxied(entryTLS+", --entrypoints.websecure.asDefault", hostRule), want: forced,
	}, {
		name: "both ports without a redirect", compose: proxied(entryTLS, hostRule),
		want: `Ingress/web-r-1: {metadata: {annotations: {"*/force-ssl-redirect": null}}, spec: {tls: [{hosts: [a.example]}]}}`,
	}, {
		name: "a redirect in the proxy's labels",
		compose: edit(proxied(entryTLS, hostRule), `image: "traefik:v3",`, `image: "traefik:v3", labels: [traefik.http.routers.up.entrypoints=web,
    "traefik.http.routers.up.rule=hostregexp('{host:.+}')", traefik.http.routers.up.middlewares=up,
    traefik.http.middlewares.up.redirectscheme.scheme=https],`),
		want: forced,
	}, {
		name: "a redirect serves nothing",
		compose: proxied(bothPorts, hostRule, "routers.r.entrypoints=web", "routers.r.middlewares=up", "middlewares.up.redirectscheme.scheme=https",
			"routers.s.rule=Host('a.example') && PathPrefix('/public')", "routers.s.tls=true"),
		want: `{Ingress/web-r-1: null, Ingress/web-s-1: {}}`,
	}, {
		name: "a redirect to nothing", compose: proxied("", hostRule, "routers.r.middlewares=up", "middlewares.up.redirectscheme.scheme=https"),
		refusals: []string{"router r is redirected to HTTPS, where no router serves it"},
	}, {
		// The second alternative has no host: https://github.com/traefik/traefik/issues/5686
		name: "a longer rule without a host",
		compose: proxied("", hostRule, "routers.g.rule=Host('b.example') && PathPrefix('/dashboard') || PathPrefix('/api')",
			"routers.g.middlewares=login", login),
		refusals: []string{"router r would serve requests that Traefik gives to the stricter router g"},
	}})
}

func TestNginxProxyIsUnderstoodOrRefused(t *testing.T) {
	const plain = `
x-shoal: {ingress: labels}
volumes: {named: {}}
services:
  proxy: {image: nginxproxy/nginx-proxy, ports: ["80:80", "443:443"], environment: [TZ=UTC], volumes: ["/var/run/docker.sock:/tmp/docker.sock"]}
  web: {image: a, environment: [VIRTUAL_HOST=www.a.example]}`
	const companion = `
  acme: {image: nginxproxy/acme-companion, volumes: ["/var/run/docker.sock:/var/run/docker.sock", "named:/etc/nginx/certs"]}`
	const forced = `Ingress/web-host-1: {metadata: {annotations: {"*/force-ssl-redirect": "true"}}, spec: {tls: [{hosts: [www.a.example]}]}}`
	mount := func(volume string) string { return edit(plain, `/tmp/docker.sock"`, `/tmp/docker.sock", "`+volume+`"`) }
	variable := func(text, more string) string { return edit(text, "www.a.example]", "www.a.example, "+more+"]") }
	certs := mount("./certs:/etc/nginx/certs")
	own := map[string]string{"certs/www.a.example.crt": ""}
	examples := []example{
		{name: "plain", compose: plain, want: `Ingress/web-host-1: {metadata: {annotations: null}, spec: {tls: null}}`},
		{name: "a certificate", compose: certs, files: own, want: forced},
		{name: "the parent's certificate", compose: certs, files: map[string]string{"certs/a.example.crt": ""}, want: forced},
		{name: "another's certificate", compose: certs, files: map[string]string{"certs/b.example.crt": ""}, want: `Ingress/*: {spec: {tls: null}}`},
		{name: "a mounted certificate", compose: mount("./a:/etc/nginx/certs/default.crt"), want: forced},
		{name: "nohttp", compose: edit(plain, "TZ=UTC", "HTTPS_METHOD=nohttp"), want: forced},
		{name: "only port 443", compose: edit(plain, `"80:80", `, ""), want: forced},
		{name: "another service's certificate", compose: plain + "\n  api: {image: a, environment: [LETSENCRYPT_HOST=www.a.example]}", want: forced},
		{name: "nohttps", compose: variable(certs, "HTTPS_METHOD=nohttps"), files: own, want: `Ingress/*: {spec: {tls: null}}`},
		{
			name: "noredirect", compose: variable(certs, "HTTPS_METHOD=noredirect"), files: own,
			want: `Ingress/*: {metadata: {annotations: {"*/force-ssl-redirect": null}}, spec: {tls: [{}]}}`,
		},
		{
			name: "a companion's volume", compose: variable(mount("named:/etc/nginx/certs"), "ACME_HOST=www.a.example") + companion,
			remarks: []string{"the proxy demands client certificates, and the Ingresses do not"}, want: forced,
		},
		{
			name: "a companion's directory", compose: variable(mount("/srv/certs:/etc/nginx/certs"), "ACME_HOST=www.a.example") + companion,
			refusals: []string{"its files are not on this machine"},
		},
		{
			name: "a client CA", compose: certs + companion, files: map[string]string{"certs/www.a.example.ca.crt": ""},
			refusals: []string{"a login: the client CA www.a.example.ca.crt"},
		},
		{
			name:    "the labels of another proxy",
			compose: edit(plain, "environment: [VIRTUAL_HOST=www.a.example]", `labels: ["traefik.http.`+hostRule+`"]`),
			remarks: []string{"the project's proxy is nginx-proxy"}, want: `Ingress/*: null`,
		},
	}
	for refusal, text := range map[string]string{
		"a login: /etc/nginx/htpasswd":                          mount("named:/etc/nginx/htpasswd"),
		"a login: /etc/nginx/vhost.d":                           mount("named:/etc/nginx/vhost.d") + companion,
		"a login: /etc/nginx/certs (its files are not on this":  certs,
		"a login: the client CA ca.crt":                         mount("./ca:/etc/nginx/certs/ca.crt"),
		"a login: the variable HTTP_PORT":                       edit(plain, "TZ=UTC", "HTTP_PORT=8080"),
		"port 80 of proxy is published only on 127.0.0.1:80":    edit(plain, `"80:80", "443:443"`, `"127.0.0.1:80:80"`),
		"port 443 of proxy is published only on 100.64.0.1:443": edit(plain, `"443:443"`, `"100.64.0.1:443:443"`),
		"EXTERNAL_HTTPS_PORT=8443 has no equivalent":            variable(plain, "EXTERNAL_HTTPS_PORT=8443"),
		"NETWORK_ACCESS=internal has no equivalent":             variable(plain, "NETWORK_ACCESS=internal"),
		"nginx-proxy.ssl_verify_client has no equivalent": edit(plain, "image: a,",
			"image: a, labels: [com.github.nginx-proxy.nginx-proxy.ssl_verify_client=on],"),
	} {
		examples = append(examples, example{name: refusal, compose: text, refusals: []string{refusal}})
	}
	run(t, examples)
}

func FuzzTraefikRule(f *testing.F) {
	f.Add("Host(`a.example`) && PathPrefix(`/a.b/`) || Path(`/a`)", "--entrypoints.web.address=[::]:80/tcp")
	f.Add("PathPrefix(`//`)", "-providers.docker")
	f.Fuzz(func(t *testing.T, rule, option string) {
		text := proxied(fmt.Sprintf("%q", option), "routers.r.rule=RULE", "routers.r.middlewares=login", login)
		project, _, err := example{compose: text}.load(t)
		if err != nil {
			return
		}
		project.Services["web"].Labels["traefik.http.routers.r.rule"] = rule
		for _, object := range compose.Convert(compose.Input{Project: project}).Objects {
			if data, _ := object.Manifest(); strings.Contains(string(data), `"kind":"Ingress"`) && !strings.Contains(string(data), "auth-secret") {
				t.Errorf("no login: %s", data)
			}
		}
	})
}
