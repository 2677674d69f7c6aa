package compose_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
)

func TestPortConflicts(t *testing.T) {
	publish := func(port string) string { return "services: {b: {image: a, ports: [" + port + "]}}" }
	onHost := func(port string) string { return publish("{target: 80, published: " + port + ", mode: host}") }
	cluster := nodes("amd64")
	cluster.Gateway = true
	cluster.PeerPort = 7443
	cluster.Ports = map[string]string{"5432/TCP": "infra/db-public"}
	cluster.AwaitedPorts = map[string]string{"6379/TCP": "infra/cache-public"}
	deployedOn := func(hostIP string) compose.Cluster {
		with := cluster
		with.Workloads = make([]compose.Workload, 1)
		with.Workloads[0].Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: 80, HostIP: hostIP}}}}
		return with
	}
	pooled := cluster
	pooled.AddressPool = true
	guest := cluster
	guest.Nodes = []compose.Node{cluster.Nodes[0], {Name: "home", Architecture: "amd64", Guest: true}}
	gateway := []string{"the built-in ingress controller serves 80/TCP"}
	run(t, []example{
		{name: "plain", compose: publish(`"80:80"`), cluster: cluster, refusals: gateway},
		{name: "mode host", compose: onHost("80"), cluster: cluster, refusals: []string{"--allow taken-port"}},
		{name: "an address", compose: publish(`"192.0.2.1:80:80"`), cluster: cluster, refusals: gateway},
		{name: "another project's port", compose: onHost("5432"), cluster: cluster, refusals: []string{"taken by Service infra/db-public"}},
		{name: "a displaced Service", compose: onHost("6379"), cluster: cluster, refusals: []string{"taken by Service infra/cache-public"}},
		{name: "a Service that waits holds no port of every node", compose: publish(`"6379:80"`), cluster: cluster},
		{name: "a pool does not move a host port", compose: onHost("80"), cluster: pooled, refusals: gateway},
		{name: "deployed", compose: onHost("80"), cluster: deployedOn(""), refusals: []string{"--allow taken-port"}},
		{name: "deployed only on loopback", compose: onHost("80"), cluster: deployedOn("127.0.0.1"), refusals: gateway},
		{name: "loopback", compose: publish(`"127.0.0.1:80:80"`), cluster: cluster},
		{name: "UDP", compose: publish("{target: 443, published: 443, protocol: udp, mode: host}"), cluster: cluster},
		{name: "SSH", compose: onHost("22"), cluster: cluster, remarks: []string{"the nodes reserve 22/TCP; while the host uses the port"}},
		{name: "the peers' port", compose: onHost("7443"), cluster: cluster, remarks: []string{"the peers listen on 7443/TCP"}},
		{name: "no Ingress yet", compose: onHost("80"), cluster: nodes("amd64"), remarks: []string{"no Ingress is served on that port"}},
		{
			name: "a guest", cluster: guest,
			compose: "services: {b: {image: a, ports: [{target: 80, published: 80, mode: host}], x-shoal: {host: home}}}",
		},
		{name: "the node's network", compose: "services: {b: {image: a, network_mode: host, expose: [80]}}", cluster: cluster, remarks: gateway},
	})
	project, _, err := example{compose: onHost("80")}.load(t)
	if err == nil {
		err = compose.Convert(compose.Input{Project: project, Cluster: cluster, MayDisplace: true}).Err()
	}
	if err != nil {
		t.Error(err)
	}
}
