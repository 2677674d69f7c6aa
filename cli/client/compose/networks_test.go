package compose_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/internal/rules/networks"
)

func TestSharedNetworks(t *testing.T) {
	onBackend := func(network string) string {
		return `
services:
  web: {image: a, links: ["db:secret"]}
  db: {image: a, container_name: shared-db, networks: {default: {aliases: [private]}, backend: {aliases: [Rows]}}}
networks: {backend: ` + network + "}"
	}
	var rivals compose.Cluster
	for _, namespace := range []string{"blog", "wiki"} {
		rivals.Services = append(rivals.Services, &corev1.Service{ObjectMeta: metav1.ObjectMeta{
			Namespace:   namespace,
			Annotations: map[string]string{networks.Annotation: `{"network":"backend","offers":{"cache":"a","web":"a","db":"a"}}`},
		}})
	}
	run(t, []example{{
		name: "external", compose: onBackend("{external: true}"), cluster: rivals,
		remarks: []string{"several projects have them: cache (blog, wiki); use", "by them: db (blog), db (wiki)"},
		want: `
Service/network-backend:
  spec: {clusterIP: None, selector: null}
  metadata:
    annotations:
      shoal.io/network: '{"network":"backend","offers":{"db":"db","rows":"db","shared-db":"db"},"own":["private","secret","web","shop-web-1"]}'
NetworkPolicy/db: {spec: {ingress: [{from: [{}, {namespaceSelector: {matchExpressions: null}}]}]}}`,
	}, {
		name: "a name opens no policy", compose: onBackend("{name: backend}"), remarks: []string{"keep other projects out"},
		want: `{Service/network-backend: {}, NetworkPolicy/db: {spec: {ingress: [{from: [{namespaceSelector: null}]}]}}}`,
	}, {
		name: "listed projects", compose: onBackend("{external: true, x-shoal: {projects: [My_Blog]}}"),
		want: `
Service/network-backend: {metadata: {annotations: {shoal.io/network: '*"from":["my-blog"]}'}}}
NetworkPolicy/db: {spec: {ingress: [{from: [{}, {namespaceSelector: {matchExpressions: [{values: [my-blog]}]}}]}]}}
NetworkPolicy/web: {spec: {ingress: [{from: [{}]}]}}`,
	}, {
		name: "an unset list", compose: onBackend(`{external: true, x-shoal: {projects: "${UNSET}"}}`), refusals: []string{"has no project here"},
	}, {
		name: "private networks", compose: onBackend("{}"), want: `Service/network-*: null`,
	}, {
		name: "the default network", compose: "services: {web: {image: a}}", want: `Service/network-*: null`,
	}, {
		name: "a single network", compose: "services: {web: {image: a, networks: [net]}}\nnetworks: {net: {}}",
		want: `Service/network-net: {metadata: {annotations: {shoal.io/network: '{"network":"shop_net",*"offersOnly":true}'}}}`,
	}, {
		name: "only a Job", compose: "services: {dump: {image: a, x-shoal: {job: true}}}\nnetworks: {default: {external: true, name: infra_default}}",
		want: `Service/network-default: {metadata: {annotations: {shoal.io/network: '{"network":"infra_default"}'}}}`,
	}, {
		name:    "a service has the network's name",
		compose: "services: {network-net: {image: a, networks: [net]}}\nnetworks: {net: {}}",
		want:    `{Service/network-net: {spec: {clusterIP: null}}, Service/network-net-*: {spec: {clusterIP: None}}}`,
	}, {
		name: "another release has the network's name", compose: onBackend("{external: true}"),
		cluster: compose.Cluster{NamespaceServices: []corev1.Service{{ObjectMeta: metav1.ObjectMeta{Name: "network-backend"}}}},
		want:    `{Service/network-backend: null, Service/network-backend-*: {spec: {clusterIP: None}}}`,
	}, {
		name: "a quota for the services alone", compose: onBackend("{external: true}"), cluster: compose.Cluster{FreeServices: new(int64(2))},
		remarks: []string{"networks.backend: no names are shared"}, want: `{Service/web: {}, Service/db: {}, Service/network-*: null}`,
	}, {
		name: "a quota that suffices", compose: onBackend("{external: true}"), cluster: compose.Cluster{FreeServices: new(int64(3))},
		want: `Service/network-backend: {}`,
	}})
}

func TestDockerNames(t *testing.T) {
	// https://github.com/containers/podman-compose/issues/709
	const gateway = `services: {web: {image: a, extra_hosts: ["Host.Docker.Internal:host-gateway", "a=192.0.2.9"]}}`
	run(t, []example{{
		name: "host-gateway", compose: gateway, remarks: []string{"the pod's node, not this machine"},
		want: `{podmeta/web: {annotations: {shoal.io/host-gateway: host.docker.internal}}, pod/web: {hostAliases: [{ip: 192.0.2.9}]}}`,
	}, {
		name: "dnsrr", compose: "services: {web: {image: a, deploy: {endpoint_mode: dnsrr}}}",
		want: `Service/web: {metadata: {annotations: {shoal.io/endpoint-mode: dnsrr}}, spec: {clusterIP: null}}`,
	}})
}

// The API refuses a membership in a preview.
func TestPreviewJoinsNoNetwork(t *testing.T) {
	project, _, err := example{
		compose: "services: {web: {image: a, networks: [proxy]}}\nnetworks: {proxy: {external: true, x-shoal: {projects: [infra]}}}",
	}.load(t)
	if err != nil {
		t.Fatal(err)
	}
	project.Preview = &compose.Preview{}
	if joined := view(t, compose.Convert(compose.Input{Project: project}))["Service/network-proxy"]; joined != nil {
		t.Errorf("the preview has %v", joined)
	}
}
