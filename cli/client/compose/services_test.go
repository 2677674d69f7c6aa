package compose_test

import (
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

func TestConvertServices(t *testing.T) {
	run(t, []example{{
		name:    "defaults",
		compose: `services: {web: {image: nginx}}`,
		images:  map[string]compose.Image{"web": {Reference: "nginx@sha256:1"}},
		want: `
Deployment/web: {spec: {replicas: 1, minReadySeconds: 5, strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}}}
pod/web: {hostname: web, enableServiceLinks: false, automountServiceAccountToken: false, terminationGracePeriodSeconds: 10, affinity: null}
container/web: {image: "nginx@sha256:1", imagePullPolicy: IfNotPresent, command: null, args: null}
Service/web: {spec: {publishNotReadyAddresses: null}}
NetworkPolicy/*: null`,
	}, {
		name: "health checks",
		compose: `
services:
  own: {image: a, healthcheck: {test: [CMD, check, -q], interval: 1500ms, timeout: 2s, retries: 7}}
  inherited: {image: a, healthcheck: {interval: 4s, start_period: 1m}}
  disabled: {image: a, healthcheck: {disable: true}}
  none: {image: a, healthcheck: {test: [NONE]}}`,
		images: func() map[string]compose.Image {
			image := compose.Image{Reference: "a", Shell: []string{"/bin/bash", "-c"}, HealthCheck: &types.HealthCheckConfig{
				Test: []string{"CMD-SHELL", "true"}, Timeout: new(types.Duration(9 * time.Second)),
			}}
			return map[string]compose.Image{"own": image, "inherited": image, "disabled": image, "none": image}
		}(),
		want: `
container/own:
  startupProbe: {exec: {command: [check, -q]}, periodSeconds: 1, timeoutSeconds: 2, failureThreshold: 2147483647}
  readinessProbe: {periodSeconds: 2, failureThreshold: 7}
  livenessProbe: null
container/inherited: {readinessProbe: {exec: {command: [/bin/bash, -c, "true"]}, periodSeconds: 4, timeoutSeconds: 9, failureThreshold: 3}}
Deployment/inherited: {metadata: {annotations: {compose.shoal.io/start-period: "60s, every 5s"}}}
Deployment/own: {metadata: {annotations: {compose.shoal.io/start-period: null}}}
container/disabled: {readinessProbe: null}
container/none: {readinessProbe: null}`,
	}, {
		name: "a health check that calls its own service",
		compose: `
services:
  search: {image: a, container_name: es, healthcheck: {test: "curl http://es:9200"}}
  queue: {image: a, hostname: rabbit, healthcheck: {test: "nc -z queue 5672"}}
  redis: {image: a, hostname: cache, healthcheck: {test: "redis-cli -u redis ping"}}`,
		want: `
pod/search: {hostname: es}
Deployment/search: {spec: {strategy: {type: RollingUpdate}}}
Deployment/queue: {spec: {strategy: {type: Recreate}}}
Service/queue: {spec: {publishNotReadyAddresses: true}}
Deployment/redis: {spec: {strategy: {type: RollingUpdate}}}`,
	}, {
		name: "dependencies",
		compose: `
services:
  web:
    image: a
    depends_on:
      db: {condition: service_healthy, restart: true}
      cache: {condition: service_started, required: false}
      migrate: {condition: service_completed_successfully}
      debug: {condition: service_started, required: false}
  migrate: {image: a, depends_on: [db], restart: "on-failure:2"}
  db: {image: a}
  cache: {image: a}
  debug: {image: a, profiles: [debug], devices: [/dev/kvm]}`,
		remarks: []string{"services.web.depends_on.db.restart: ignored"},
		want: `
Deployment/web: {metadata: {annotations: {shoal.io/after: "deployment/cache:started:optional,deployment/db,job/migrate-*"}}}
pod/web: {schedulingGates: [{name: shoal.io/after}]}
Job/migrate-*: {metadata: {annotations: {shoal.io/after: "deployment/db:started"}}, spec: {backoffLimit: 2, ttlSecondsAfterFinished: null}}
pod/migrate: {restartPolicy: Never}
Service/migrate: null
pod/db: {schedulingGates: null}
pod/debug: null`,
	}, {
		name: "one-shot services",
		compose: `
services:
  seed: {image: a, restart: "no"}
  worker: {image: a, restart: on-failure, x-shoal: {job: false}}
  web: {image: a, restart: on-failure, ports: ["81:80"]}
  plain: {image: a}
  forced: {image: a, x-shoal: {job: true}}`,
		want: `{Deployment/seed: {}, Job/forced-*: {spec: {backoffLimit: 0}}, Deployment/worker: {}, Deployment/web: {}, Deployment/plain: {}}`,
	}, {
		name: "names",
		compose: `
services:
  Plausible_DB: {image: a, container_name: pg.main, hostname: db.example.com, networks: {default: {aliases: [postgres, app]}}}
  app: {image: a, links: ["Plausible_DB:database"]}
  3scale: {image: a, hostname: my_host}`,
		remarks: []string{"the name app already leads to service app", "the hostname is my-host"},
		want: `
Service/plausible-db: {metadata: {annotations: {shoal.io/names: "database,db.example.com,pg.main,plausible_db,postgres"}}}
pod/plausible-db: {hostnameOverride: db.example.com, hostname: null}
Service/s-3scale: {metadata: {annotations: {shoal.io/names: "3scale,my_host,shop-3scale-1"}}}`,
	}, {
		name:     "names that collide",
		compose:  `services: {a_b: {image: a}, a-b: {image: a}, web: {image: a, ports: ["81:80"]}, web-public: {image: a}}`,
		refusals: []string{"services.a_b: this service and a-b would both be named a-b", "both need a Service named web-public"},
	}, {
		name: "security",
		compose: `
services:
  numbers:
    image: a
    user: "1000:50"
    group_add: [44]
    cap_add: [cap_net_admin]
    cap_drop: [ALL]
    read_only: true
    init: true
    security_opt: ["no-new-privileges:true", "seccomp=unconfined", "apparmor:unconfined"]
    sysctls: {net.ipv4.tcp_syncookies: 0}
  named: {image: a, user: "www-data:33", privileged: true, pid: host, init: true, network_mode: host, ports: ["80:80"]}`,
		remarks: []string{"services.named.ports: ignored with network_mode host"},
		want: `
container/numbers:
  securityContext: {runAsUser: 1000, runAsGroup: 50, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false,
    capabilities: {add: [NET_ADMIN], drop: [ALL]}, seccompProfile: {type: Unconfined}, appArmorProfile: {type: Unconfined}}
pod/numbers: {shareProcessNamespace: true, securityContext: {supplementalGroups: [44], sysctls: [{name: net.ipv4.tcp_syncookies, value: "0"}]}}
podmeta/named: {annotations: {shoal.io/user: "www-data:33"}}
pod/named: {hostPID: true, hostNetwork: true, shareProcessNamespace: null, hostname: null, dnsPolicy: ClusterFirstWithHostNet}
Deployment/named: {spec: {strategy: {type: Recreate}}}
Service/named-public: null`,
	}, {
		name: "resources",
		compose: `
services:
  limited: {image: a, mem_limit: 1.5g, cpus: 0.3}
  reserved: {image: a, deploy: {resources: {reservations: {cpus: "0.25", memory: 64M, devices: [{capabilities: [gpu], count: 2}]}}}}
  quota: {image: a, cpu_quota: 50000, gpus: all}`,
		cluster: compose.Cluster{RuntimeClasses: []string{"nvidia"}},
		remarks: []string{"one GPU instead of all"},
		want: `
container/limited: {resources: {limits: {memory: 1536Mi, cpu: 300m}, requests: {memory: "0", cpu: "0"}}}
container/reserved: {resources: {limits: {nvidia.com/gpu: "2", cpu: null}, requests: {memory: 64Mi, cpu: 250m}}}
pod/reserved: {runtimeClassName: nvidia}
container/quota: {resources: {limits: {cpu: 500m, nvidia.com/gpu: "1"}}}`,
	}, {
		name: "deploy",
		compose: `
services:
  web:
    image: a
    deploy:
      replicas: 3
      labels: {team: shop}
      update_config: {parallelism: 2, order: stop-first, monitor: 20s}
      placement: {constraints: ["node.labels.disk == ssd", "node.role == manager"], max_replicas_per_node: 1}
  agent: {image: a, deploy: {mode: global}, volumes: ["/var/log:/logs:ro"]}
  pinned: {image: a, deploy: {placement: {constraints: ["node.hostname==node-2"]}}}`,
		cluster: nodes("amd64", "amd64"),
		remarks: []string{"all nodes have the same role"},
		want: `
Deployment/web:
  metadata: {annotations: {team: shop}}
  spec: {replicas: 3, minReadySeconds: 20, strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 2}}}
pod/web:
  hostname: null
  affinity: {podAntiAffinity: {}, nodeAffinity: {required*: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [ssd]}]}]}}}
DaemonSet/agent: {}
pod/pinned: {affinity: {nodeAffinity: {required*: {nodeSelectorTerms: [{matchExpressions: [{values: [node-2]}]}]}}}}`,
	}, {
		name:    "architectures",
		compose: `services: {both: {image: a}, one: {image: b}, chosen: {image: a, platform: linux/arm64/v8}}`,
		cluster: nodes("amd64", "arm64"),
		images:  map[string]compose.Image{"both": {Architectures: []string{"amd64", "arm64"}}, "one": {Architectures: []string{"amd64"}}},
		want: `
pod/both: {affinity: null}
pod/one: {affinity: {nodeAffinity: {required*: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/arch, values: [amd64]}]}]}}}}
pod/chosen: {affinity: {nodeAffinity: {required*: {nodeSelectorTerms: [{matchExpressions: [{values: [arm64]}]}]}}}}`,
	}, {
		name:     "an image for another architecture",
		compose:  `services: {a: {image: a}, b: {image: b, platform: wasi/wasm}}`,
		cluster:  nodes("amd64"),
		images:   map[string]compose.Image{"a": {Architectures: []string{"arm64"}}},
		refusals: []string{"services.a.image: no node has the architecture arm64: use an image for amd64", "wasi/wasm is not supported"},
	}, {
		name: "resolver",
		compose: `
services:
  web: {image: a, dns: [192.0.2.53], dns_search: example.com, dns_opt: ["ndots:1", rotate], extra_hosts: ["a=192.0.2.9", "B:192.0.2.9"]}`,
		want: `
pod/web:
  dnsPolicy: None
  dnsConfig: {nameservers: [192.0.2.53], searches: [example.com], options: [{name: ndots, value: "1"}, {name: rotate, value: null}]}
  hostAliases: [{ip: 192.0.2.9, hostnames: [b, a]}]`,
	}, {
		name:    "a resolver beside other services",
		compose: `services: {web: {image: a, dns: [192.0.2.53]}, db: {image: a}}`,
		remarks: []string{"only a fallback"},
		want:    `pod/web: {dnsPolicy: null}`,
	}, {
		name: "all refusals come at once",
		compose: `
services:
  proxy: {image: a, volumes: ["/var/run/docker.sock:/tmp/docker.sock:ro"], post_start: [{command: ls}], logging: {driver: syslog}}
  vpn: {image: a, devices: [/dev/net/tun], sysctls: [kernel.msgmax=1], networks: {default: {ipv4_address: 10.0.0.2}}}
  web: {image: a, network_mode: "service:vpn", volumes_from: [proxy], user: "${UID}:${GID}", x-shoal: {hots: a}}`,
		remarks: []string{"services.proxy.logging: ignored"},
		refusals: []string{
			"services.proxy.post_start", "services.proxy.volumes: nodes do not run Docker", "services.vpn.devices",
			"services.vpn.networks.default.ipv4_address", "services.vpn.sysctls", "services.web.network_mode", "services.web.user",
			"services.web.volumes_from", "services.web.x-shoal.hots: compose.yaml has this unknown key",
		},
	}, {
		name: "a skipped service takes its problems with it",
		compose: `
services:
  proxy: {image: a, volumes: ["/var/run/docker.sock:/var/run/docker.sock"], env_file: missing.env, secrets: [key], networks: [lan]}
  web: {image: a, depends_on: [proxy]}
secrets: {key: {file: key, driver: vault}}
networks: {lan: {driver: macvlan}}`,
		options: load.Options{Skip: []string{"proxy"}},
		want:    `{pod/web: {schedulingGates: null}, pod/proxy: null}`,
	}})
}

func TestConvertNetworking(t *testing.T) {
	taken := nodes("amd64", "amd64")
	taken.Ports, taken.Gateway = map[string]string{"8080/TCP": "blog/web-public"}, true
	pool := taken
	pool.AddressPool = true
	const conflicts = `services: {web: {image: a, ports: ["8080:80", "443:443", "22:22"]}}`
	run(t, []example{{
		name:    "published ports",
		compose: `services: {web: {image: a, ports: ["0.0.0.0:80:8080", "[::]:80:8080", "7000-7001:7000-7001/udp", "9000"]}}`,
		remarks: []string{"public on every node: 80/TCP, 7000/UDP, 7001/UDP", "port 9000 is not published", "no Ingress is served on that port"},
		want: `
Service/web-public:
  spec:
    type: LoadBalancer
    allocateLoadBalancerNodePorts: false
    ports: [{port: 80, targetPort: 8080}, {port: 7000, protocol: UDP}, {port: 7001, protocol: UDP}]
Deployment/web: {spec: {strategy: {type: RollingUpdate}}}`,
	}, {
		name:     "ports that the cluster uses",
		compose:  conflicts,
		cluster:  taken,
		refusals: []string{"8080/TCP is taken by Service blog/web-public", "ingress controller serves 443/TCP", "the nodes reserve 22/TCP"},
	}, {
		name: "the same ports with an address pool", compose: conflicts, cluster: pool, want: `Service/web-public: {}`,
		remarks: []string{"public on an address of the pool: 8080/TCP, 443/TCP, 22/TCP"},
	}, {
		name: "ports that cannot be published",
		compose: `
services:
  a: {image: a, ports: ["81:80"]}
  b: {image: a, ports: ["127.0.0.1:81:80", "198.51.100.1:82:80"]}
  c: {image: a, ports: ["10000-10100:10000-10100"]}`,
		cluster:  nodes("amd64"),
		refusals: []string{"no node lists the address 198.51.100.1", "service a also publishes 81/TCP", "101 ports are more than 100"},
	}, {
		name: "a proxy on the node's network, and its backend on the loopback address",
		compose: `
services:
  caddy: {image: a, network_mode: host}
  app: {image: a, ports: ["127.0.0.1:8080:80"]}`,
		want: `{pod/caddy: {affinity: {podAffinity: {}}}, pod/app: {affinity: {podAffinity: {}}}}`,
	}, {
		name: "URLs",
		compose: `
services:
  web: {image: a, x-shoal: {url: Shop.example.com}}
  api: {image: a, expose: [1, 2], x-shoal: {url: "http://shop.example.com/api/", port: 3000}}`,
		images: map[string]compose.Image{"web": {Reference: "a", Ports: []int32{8080}}},
		want: `
Ingress/web:
  spec:
    tls: [{hosts: [shop.example.com], secretName: shop-example-com-tls}]
    rules: [{host: shop.example.com, http: {paths: [{path: /, backend: {service: {name: web, port: {number: 8080}}}}]}}]
Service/web: {spec: {ports: [{port: 8080}]}}
Ingress/api: {spec: {tls: null, rules: [{http: {paths: [{path: /api}]}}]}}
Service/api: {spec: {ports: [{port: 1}, {port: 2}, {port: 3000}]}}`,
	}, {
		name:     "URLs that cannot be served",
		compose:  `services: {a: {image: a, x-shoal: {url: "https://a.example:8443"}}, b: {image: a, expose: [1, 2], x-shoal: {url: b.example}}}`,
		refusals: []string{"cannot be served", "set x-shoal.port"},
	}, {
		name: "labels of a proxy are only a suggestion",
		compose: "services: {web: {image: a, labels: [\"traefik.http.routers.web.rule=Host(`a.example`)\", traefik.http.routers.web.tls=true, " +
			"traefik.http.services.web.loadbalancer.server.port=81, \"a[0]=b\"]}}",
		remarks: []string{"x-shoal: {url: https://a.example, port: 81}", "not valid names of annotations: a[0]"},
		want:    `{Ingress/*: null, podmeta/web: {annotations: {traefik.http.routers.web.tls: "true"}}}`,
	}, {
		name: "networks",
		compose: `
services:
  proxy: {image: a, networks: [front], ports: ["81:80"]}
  app: {image: a, networks: [front, back]}
  db: {image: a, networks: [back]}
  offline: {image: a, network_mode: none}
networks: {front: {}, back: {internal: true}}`,
		want: `
NetworkPolicy/proxy:
  spec: {policyTypes: [Ingress], ingress: [{from: [{podSelector: {matchExpressions: [{values: [app, proxy]}]}}]}, {from: null, ports: [{port: 80}]}]}
NetworkPolicy/app: {spec: {policyTypes: [Ingress], ingress: [{from: [{podSelector: {matchExpressions: [{values: [app, db, proxy]}]}}]}]}}
NetworkPolicy/db: {spec: {policyTypes: [Ingress, Egress], egress: [{to: [{podSelector: {matchExpressions: [{values: [app, db]}]}}]}]}}
NetworkPolicy/offline: {spec: {policyTypes: [Ingress, Egress], ingress: null, egress: null}}`,
	}})
}
