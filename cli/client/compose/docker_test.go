package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

func TestConvertDockerBehavior(t *testing.T) {
	const seed = `services: {seed: {image: a, restart: "no"}}`
	stuck := deployedBy03(t, "seed")
	stuck.Workloads[0].Completed = false
	const loopback = `services: {a: {image: a, ports: ["127.0.0.1:3000:80"]%s}, b: {image: a, ports: ["127.0.0.1:4000:80"]%s}}`
	guests := nodes("amd64", "amd64")
	guests.Nodes[1].Guest = true
	closed := guests
	closed.NoGuests = "the namespace has not opted in"
	const onGuest = `services: {web: {image: a, ports: ["8090:80"], environment: {TZ: UTC}, x-shoal: {host: node-2}}}`
	run(t, []example{{
		name: "restart policies",
		compose: `
services:
  import: {image: a}
  worker: {image: a, restart: "on-failure:3"}
  once: {image: a, restart: "no"}
  server: {image: a, expose: [80]}
  always: {image: a, restart: unless-stopped}
  swarm: {image: a, deploy: {restart_policy: {max_attempts: 2}}}`,
		want: `
podmeta/import: {annotations: {shoal.io/on-exit: complete, shoal.io/oom-kill: process, shoal.io/resolver: docker}}
Deployment/worker: {spec: {template: {metadata: {annotations: {shoal.io/on-exit: complete, shoal.io/max-restarts: "3"}}}}}
podmeta/once: {annotations: {shoal.io/on-exit: complete, shoal.io/on-crash: stop}}
podmeta/server: {annotations: {shoal.io/on-exit: stop, shoal.io/on-crash: null}}
podmeta/always: {annotations: {shoal.io/on-exit: null}}
podmeta/swarm: {annotations: {shoal.io/on-exit: null, shoal.io/max-restarts: null}}`,
	}, {
		name: "a Job of 0.3 stays one", compose: seed, cluster: deployedBy03(t, "seed"), want: `Job/seed-*: {}`,
	}, {
		name: "unless it never completed", compose: seed, cluster: stuck, want: `Deployment/seed: {}`,
	}, {
		name: "only the port of a URL must accept connections",
		compose: `
services:
  web: {image: a, ports: ["9229:9229"], x-shoal: {url: a.example, port: 80}}
  checked: {image: a, healthcheck: {test: check}, x-shoal: {url: b.example, port: 81}}
  debugger: {image: a, ports: ["9230:9229"]}`,
		want: `
container/web: {readinessProbe: {tcpSocket: {port: 80}}}
podmeta/checked: {annotations: {shoal.io/ready-port: "81"}}
container/debugger: {readinessProbe: null}`,
	}, {
		name: "ports on the loopback address stay together", compose: fmt.Sprintf(loopback, "", ""),
		want: `{pod/a: {affinity: {podAffinity: {}}}, pod/b: {affinity: {podAffinity: {}}}}`,
	}, {
		name: "unless they cannot", compose: fmt.Sprintf(loopback, ", x-shoal: {host: node-1}", ", x-shoal: {host: node-2}"),
		remarks: []string{"the ports on the loopback address are on different nodes"},
	}, {
		name: "a guest", compose: onGuest, cluster: guests,
		remarks: []string{
			"every node except guests", "does not serve these ports itself", "only when it reaches the cluster", "instead of the client's",
		},
		want: `pod/web: {tolerations: [{tolerationSeconds: null}, {key: node.kubernetes.io/unreachable, tolerationSeconds: null}]}`,
	}, {
		name: "a guest without consent", compose: onGuest, cluster: closed,
		refusals: []string{"node-2 is a guest, and the namespace has not opted in"},
	}, {
		name:    "network sysctls, and an optional socket",
		compose: `services: {a: {image: a, sysctls: [net.core.somaxconn=9], volumes: ["/var/run/docker.sock:/s"], x-shoal: {socket: drop}}}`,
		remarks: []string{"/s is not mounted"},
		want:    `{podmeta/a: {annotations: {shoal.io/net-sysctls: "true"}}, pod/a: {volumes: null, securityContext: {sysctls: [{value: "9"}]}}}`,
	}, {
		name:     "other sysctls",
		compose:  `services: {a: {image: a, sysctls: [vm.swappiness=1, net.ipv4.conf.eth0.forwarding=1]}}`,
		refusals: []string{"before the pod has that interface", "pods may not set vm.swappiness"},
	}})
}

func TestLoadLimits(t *testing.T) {
	var doubling, chain, many strings.Builder
	doubling.WriteString("V0=0123456789\n")
	for i := 1; i < 40; i++ {
		fmt.Fprintf(&doubling, "V%d=${V%d}${V%[2]d}\n", i, i-1)
	}
	chain.WriteString("services:\n")
	for i := range 60 {
		var before []string
		for j := max(0, i-3); j < i; j++ {
			before = append(before, fmt.Sprint("s", j))
		}
		fmt.Fprintf(&chain, "  s%d: {image: a, depends_on: [%s]}\n", i, strings.Join(before, ", "))
	}
	for i := range 1001 {
		fmt.Fprintf(&many, "s%d: {image: a},", i)
	}
	const plain = "services: {a: {image: a}}"
	deep := plain + "\nx-deep: " + strings.Repeat("{a: ", 5000) + strings.Repeat("}", 5000)
	for want, e := range map[string]example{
		".env expand to more than 64 MiB": {compose: plain, files: map[string]string{".env": doubling.String()}},
		"a.env expand to more": {
			compose: "services: {a: {image: a, env_file: a.env}}", files: map[string]string{"a.env": doubling.String()},
		},
		"sub/.env expand to more": {
			compose: "include: [sub/c.yaml]", files: map[string]string{"sub/c.yaml": plain, "sub/.env": doubling.String()},
		},
		"the Compose files expand to more": {
			compose: plain + "\nx-a: " + strings.Repeat("$V ", 100), options: load.Options{Environ: []string{"V=" + strings.Repeat("x", 1<<20)}},
		},
		"compose.yaml is nested more than 100": {compose: deep},
		"c.yaml is nested more than 100":       {compose: "include: [c.yaml]", files: map[string]string{"c.yaml": deep}},
		"1001 services are more than 1000":     {compose: "services: {" + many.String() + "}"},
		"cycle detected: a -> b -> a":          {compose: "services: {a: {image: a, depends_on: [b]}, b: {image: a, depends_on: [a]}}"},
		`undefined service "b"`:                {compose: "services: {a: {image: a, depends_on: [b]}}"},
		"whose profile is not enabled":         {compose: "services: {a: {image: a, depends_on: [b]}, b: {image: a, profiles: [p]}}"},
	} {
		if _, _, err := e.load(t); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %.200v, want one with %q", err, want)
		}
	}
	// compose-go would walk more than 10^15 paths.
	if project, _, err := (example{compose: chain.String()}).load(t); err != nil || compose.Convert(compose.Input{Project: project}).Err() != nil ||
		len(project.Services["s59"].DependsOn) != 3 {
		t.Errorf("a dense graph: %v", err)
	}
}
