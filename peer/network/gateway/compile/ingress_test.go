package compile

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"shoal/mesh/gateway/table"
	"shoal/mesh/services"
	"shoal/mesh/vip"
)

// written are the objects of a test.
type written struct {
	services map[types.NamespacedName]services.Service
	secrets  map[types.NamespacedName]*corev1.Secret
	configs  map[types.NamespacedName]*corev1.ConfigMap
}

func (w written) Service(name types.NamespacedName) (services.Service, bool) {
	s, ok := w.services[name]
	return s, ok
}

func (w written) Secret(name types.NamespacedName) (*corev1.Secret, error) {
	if s := w.secrets[name]; s != nil {
		return s, nil
	}
	return nil, ErrNotFound
}

func (w written) ConfigMap(name types.NamespacedName) (*corev1.ConfigMap, error) {
	if c := w.configs[name]; c != nil {
		return c, nil
	}
	return nil, ErrNotFound
}

// objects parses YAML documents into a cluster. The first document is the oldest object.
func objects(t *testing.T, text string) Cluster {
	t.Helper()
	c := Cluster{Node: vip.Node{Name: "n1", PodCIDR: netip.MustParsePrefix("10.32.1.0/24")}}
	known, secrets, configs := map[types.NamespacedName]services.Service{}, map[types.NamespacedName]*corev1.Secret{}, map[types.NamespacedName]*corev1.ConfigMap{}
	for n, document := range strings.Split(text, "\n---\n") {
		var kind metav1.TypeMeta
		parse(t, document, &kind)
		read := func(o metav1.Object) {
			parse(t, document, o)
			o.SetCreationTimestamp(metav1.Unix(int64(n), 0))
			if o.GetNamespace() == "" {
				o.SetNamespace("shop")
			}
		}
		switch kind.Kind {
		case "Ingress":
			o := &networkingv1.Ingress{}
			read(o)
			c.Ingresses = append(c.Ingresses, o)
		case "IngressClass":
			o := &networkingv1.IngressClass{}
			read(o)
			c.IngressClasses = append(c.IngressClasses, o)
		case "Secret":
			o := &corev1.Secret{}
			read(o)
			if cn := o.StringData["for"]; cn != "" {
				o.Data = pair(t, cn)
			}
			secrets[keyOf(o)] = o
		case "Service":
			o := &corev1.Service{}
			read(o)
			known[keyOf(o)] = serviceAt(o, fmt.Sprintf("10.32.0.%d", len(known)+10))
		case "ConfigMap":
			o := &corev1.ConfigMap{}
			read(o)
			if cn := o.Data["for"]; cn != "" {
				o.Data["ca.crt"] = string(pair(t, cn)[corev1.TLSCertKey])
			}
			configs[keyOf(o)] = o
		case "GatewayClass":
			o := &gatewayv1.GatewayClass{}
			read(o)
			c.Classes = append(c.Classes, o)
		case "Gateway":
			o := &gatewayv1.Gateway{}
			read(o)
			c.Gateways.Gateways = append(c.Gateways.Gateways, o)
		case "ListenerSet":
			o := &gatewayv1.ListenerSet{}
			read(o)
			c.ListenerSets = append(c.ListenerSets, o)
		case "HTTPRoute":
			o := &gatewayv1.HTTPRoute{}
			read(o)
			c.HTTPRoutes = append(c.HTTPRoutes, o)
		case "GRPCRoute":
			o := &gatewayv1.GRPCRoute{}
			read(o)
			c.GRPCRoutes = append(c.GRPCRoutes, o)
		case "TLSRoute":
			o := &gatewayv1.TLSRoute{}
			read(o)
			c.TLSRoutes = append(c.TLSRoutes, o)
		case "UDPRoute":
			o := &gatewayv1.UDPRoute{}
			read(o)
			c.UDPRoutes = append(c.UDPRoutes, o)
		case "ReferenceGrant":
			o := &gatewayv1.ReferenceGrant{}
			read(o)
			c.Grants = append(c.Grants, o)
		case "BackendTLSPolicy":
			o := &gatewayv1.BackendTLSPolicy{}
			read(o)
			c.Policies = append(c.Policies, o)
		default:
			t.Fatalf("kind %q", kind.Kind)
		}
	}
	c.Objects = written{known, secrets, configs}
	return c
}

func parse(t *testing.T, document string, into any) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(document), into); err != nil {
		t.Fatalf("%v in %s", err, document)
	}
}

// serviceAt has one ready pod that listens on the Service's own ports.
func serviceAt(s *corev1.Service, ip string) services.Service {
	slice := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{ip}}}}
	for _, port := range s.Spec.Ports {
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{
			Name: new(port.Name), Port: new(port.Port), Protocol: new(cmp.Or(port.Protocol, corev1.ProtocolTCP)),
		})
	}
	return services.Service{Service: s, Slices: []*discoveryv1.EndpointSlice{slice}}
}

// pair is a certificate for a name and its key.
func pair(t *testing.T, name string) map[string][]byte {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
	chain, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return map[string][]byte{
		corev1.TLSCertKey:       pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: chain}),
		corev1.TLSPrivateKeyKey: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}),
	}
}

// routes lists a port's routes, one a line: hostname, kind and path, backends.
func routes(r Result, port int) []string {
	var lines []string
	for _, l := range r.Table.Listeners {
		if l.Port != port {
			continue
		}
		for _, route := range l.Routes {
			var to []string
			for _, share := range r.Table.Rules[route.Rule].Backends {
				backend := r.Table.Backends[share.Backend]
				if backend.Status != 0 {
					to = append(to, fmt.Sprint(backend.Status))
				}
				to = append(to, backend.Endpoints...)
			}
			lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s%s %s %s → %s", l.Hostname, route.Hostnames, route.Match.Path.Kind, route.Match.Path.Value, to)))
		}
	}
	return lines
}

const (
	class = `{kind: IngressClass, metadata: {name: shoal, annotations: {ingressclass.kubernetes.io/is-default-class: "true"}}, spec: {controller: shoal.io/gateway}}`
	web   = `{kind: Service, metadata: {name: web}, spec: {ports: [{name: http, port: 80}, {name: admin, port: 9000}]}}`
	api   = `{kind: Service, metadata: {name: api}, spec: {ports: [{port: 8080}]}}`
)

func path(kind, path, service string) string {
	return fmt.Sprintf("{pathType: %s, path: %s, backend: {service: {name: %s, port: {%s}}}}", kind, path, service,
		map[string]string{"web": "name: http", "api": "number: 8080", "gone": "number: 1"}[service])
}

func ingress(name, spec string) string {
	return fmt.Sprintf("{kind: Ingress, metadata: {name: %s}, spec: {%s}}", name, spec)
}

func rules(host string, paths ...string) string {
	return fmt.Sprintf("{host: %q, http: {paths: [%s]}}", host, strings.Join(paths, ", "))
}

// valid checks that the gateway process would accept the table.
func valid(t *testing.T, r Result) {
	t.Helper()
	bound := r.Table
	bound.Listeners = slices.Clone(bound.Listeners)
	for i := range bound.Listeners {
		bound.Listeners[i].Bind = []string{fmt.Sprintf(":%d", bound.Listeners[i].Port)}
	}
	if err := bound.Validate(); err != nil {
		t.Errorf("a gateway refuses the table: %v", err)
	}
}

func TestIngressesAreServedInKubernetesOrder(t *testing.T) {
	for name, test := range map[string]struct {
		objects []string
		want    []string
	}{
		"the longest path first, exact before prefix": {
			[]string{ingress("a", "rules: ["+rules("a.test", path("Prefix", "/", "web"), path("Prefix", "/v1/", "api"), path("Exact", "/v1", "web"), path("ImplementationSpecific", "/v1/x", "web"))+"]")},
			[]string{"[a.test] Exact /v1 → [10.32.0.10:80]", "[a.test] Prefix /v1/x → [10.32.0.10:80]", "[a.test] Prefix /v1 → [10.32.0.11:8080]", "[a.test]   → [10.32.0.10:80]"},
		},
		"exact hosts before wildcards, and these before all": {
			[]string{ingress("a", "rules: ["+rules("", path("Exact", "/long/path", "web"))+", "+rules("*.test", path("Prefix", "/long", "web"))+", "+rules("A.test", path("Prefix", "/", "api"))+"]")},
			[]string{"[a.test]   → [10.32.0.11:8080]", "[*.test] Prefix /long → [10.32.0.10:80]", "[] Exact /long/path → [10.32.0.10:80]"},
		},
		"the default backend gets the rest of its hosts": {
			[]string{ingress("a", "defaultBackend: {service: {name: api, port: {number: 8080}}}, rules: ["+rules("a.test", path("Prefix", "/x", "web"))+", {host: b.test}]")},
			[]string{"[a.test] Prefix /x → [10.32.0.10:80]", "[a.test]   → [10.32.0.11:8080]", "[b.test]   → [10.32.0.11:8080]"},
		},
		"who has no backend answers 503": {
			[]string{ingress("a", "rules: ["+rules("a.test", path("Prefix", "/", "gone"), path("Prefix", "/x", "web"))+"]")},
			[]string{"[a.test] Prefix /x → [10.32.0.10:80]", "[a.test]   → [503]"},
		},
		"other classes are others'": {
			[]string{ingress("a", "ingressClassName: nginx, rules: ["+rules("a.test", path("Prefix", "/", "web"))+"]"), ingress("b", "ingressClassName: shoal, rules: ["+rules("b.test", path("Prefix", "/", "web"))+"]")},
			[]string{"[b.test]   → [10.32.0.10:80]"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := Compile(objects(t, strings.Join(append([]string{class, web, api}, test.objects...), "\n---\n")))
			valid(t, r)
			got := routes(r, httpPort)
			if !slices.Equal(got, test.want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(test.want, "\n"))
			}
		})
	}
}

// A mistake in one Ingress is reported on that Ingress, and affects no other.
func TestBadIngressesAreToldAndOthersServed(t *testing.T) {
	r := Compile(objects(t, strings.Join([]string{
		class, web,
		"{kind: Secret, metadata: {name: good}, stringData: {for: a.test}}",
		"{kind: Secret, metadata: {name: empty}}",
		"{kind: Secret, metadata: {name: foreign, namespace: bank}, stringData: {for: b.test}}",
		ingress("first", "tls: [{hosts: [a.test], secretName: good}], rules: ["+rules("a.test", path("Prefix", "/", "web"))+"]"),
		ingress("second", "tls: [{hosts: [b.test], secretName: foreign}, {secretName: empty}], rules: ["+rules("a.test", path("Prefix", "/", "web"), path("Prefix", "/b", "gone"), path("Prefix", "/c", "web"))+"]"),
	}, "\n---\n")))
	if first := r.Ingresses[types.NamespacedName{Namespace: "shop", Name: "first"}]; len(first.Problems) != 0 || !slices.Equal(first.Ports, []int{80, 443}) {
		t.Errorf("the good one: %+v", first)
	}
	var got []string
	for _, p := range r.Ingresses[types.NamespacedName{Namespace: "shop", Name: "second"}].Problems {
		got = append(got, p.Reason+": "+p.Message)
	}
	want := []string{
		"CertificateNotFound: no certificate for b.test: the Secret shop/foreign does not exist",
		"CertificateNotFound: no certificate for any host: the Secret shop/empty has no tls.crt and tls.key",
		"Conflict: a.test/ is served by Ingress shop/first, which is older",
		"BackendNotFound: there is no Service shop/gone",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for _, port := range []int{httpPort, httpsPort} {
		got, want := routes(r, port), []string{"[a.test] Prefix /b → [503]", "[a.test] Prefix /c → [10.32.0.10:80]", "[a.test]   → [10.32.0.10:80]"}
		if !slices.Equal(got, want) {
			t.Errorf("port %d: got\n%s\nwant\n%s", port, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
	last := r.Table.Listeners[len(r.Table.Listeners)-1]
	if last.Protocol != table.HTTPS || last.TLS == nil || !slices.Equal(last.TLS.Certificates, []string{"shop/good"}) {
		t.Errorf("HTTPS listens as %+v", last)
	}
}
