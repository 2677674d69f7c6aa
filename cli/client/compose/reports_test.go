package compose_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

// TestPublicReports has cases that users reported against other tools that deploy Compose files.
func TestPublicReports(t *testing.T) {
	run(t, []example{{
		// https://github.com/kubernetes/kompose/issues/1326
		name:    "a service without ports has a name",
		compose: `services: {db: {image: a}}`,
		want:    `Service/db: {metadata: {annotations: {shoal.io/all-ports: "true"}}, spec: {clusterIP: null}}`,
	}, {
		// https://github.com/kubernetes/kompose/issues/1897, and 420 and 1487 for volumes and networks
		name: "underscores give valid names, and the old name still resolves",
		compose: `
services: {my_api: {image: a, ports: [{target: 80}], volumes: ["my_data:/d"], networks: [my_net]}, b: {image: a}}
volumes: {my_data: {}}
networks: {my_net: {}}`,
		want: `
Service/my-api: {metadata: {annotations: {shoal.io/names: "my_api,*"}}}
PersistentVolumeClaim/my-data: {}
NetworkPolicy/my-api: {}`,
	}, {
		// https://github.com/kubernetes/kompose/pull/1029
		name:    "one port for TCP and UDP",
		compose: `services: {dns: {image: a, ports: ["1234:1234", "1234:1234/udp", "1235:1234"]}}`,
		want: `
Service/dns-public: {spec: {ports: [{name: tcp-1234}, {name: udp-1234}, {name: tcp-1235}]}}
Service/dns: {spec: {ports: [{protocol: TCP}, {protocol: UDP}]}}`,
	}, {
		// https://github.com/kubernetes/kompose/issues/1564
		name:    "a health check as a string, or without a command",
		compose: `services: {a: {image: a, healthcheck: {test: "curl localhost || exit 1"}}, b: {image: a, healthcheck: {interval: 60s}}}`,
		want:    `{container/a: {readinessProbe: {exec: {command: [/bin/sh, -c, "curl localhost || exit 1"]}}}, container/b: {readinessProbe: null}}`,
	}, {
		// https://github.com/kubernetes/kompose/issues/1497, https://github.com/docker/compose/issues/9716
		name: "dollar signs reach the container as Docker passes them",
		compose: `
services:
  a:
    image: a
    command: [sh, -c, "echo $$HOME $$(date) $$$$ $FROM_FILE"]
    environment: {HASH: $HASH, INLINE: "$$2a$$(x)"}
    healthcheck: {test: "test $$(cat f)"}`,
		files: map[string]string{".env": "HASH='$2a$08$abc'\nFROM_FILE=x"},
		want: `
container/a: {args: [sh, -c, "echo $$HOME $$(date) $$$$ x"], readinessProbe: {exec: {command: [/bin/sh, -c, "test $$(cat f)"]}}}
Secret/a-env-*: {text: {HASH: $2a$08$abc, INLINE: $2a$(x)}}`,
	}, {
		// https://github.com/containers/podman-compose/issues/1546
		name: "an empty entrypoint or command resets the image's",
		compose: `
services:
  a: {image: a, entrypoint: "", command: [sh, -c, ls]}
  b: {image: a, entrypoint: [""]}
  c: {image: a, command: []}`,
		images: map[string]compose.Image{"b": {Entrypoint: []string{"init"}, Cmd: []string{"serve"}}, "c": {Entrypoint: []string{"init"}}},
		want:   `{container/a: {command: [sh, -c, ls], args: null}, container/b: {command: [serve]}, container/c: {command: [init], args: null}}`,
	}, {
		// https://github.com/moby/moby/issues/32299
		name:    "a port on one address does not become public",
		compose: `services: {db: {image: a, ports: ["127.0.0.1:5432:5432"]}, web: {image: a, ports: ["192.0.2.2:81:80"]}}`,
		cluster: nodes("amd64", "amd64"),
		want: `
Service/*-public: null
container/db: {ports: [{hostIP: 127.0.0.1, hostPort: 5432}]}
container/web: {ports: [{hostIP: 192.0.2.2, hostPort: 81}]}
pod/web: {affinity: {nodeAffinity: {required*: {nodeSelectorTerms: [{matchExpressions: [{values: [node-2]}]}]}}}}`,
	}, {
		// https://github.com/kubernetes/kompose/issues/1046
		name: "services that share a volume run on one node",
		compose: `
services:
  a: {image: a, volumes: ["one:/x"]}
  b: {image: a, volumes: ["one:/x", "two:/z"]}
  c: {image: a, volumes: ["two:/z:ro"]}
  d: {image: a}
volumes: {one: {}, two: {}}`,
		remarks: []string{"services.c: runs on the node of b, because both use volume two"},
		want: `
podmeta/c: {labels: {compose.shoal.io/group: a}}
pod/c:
  affinity: {podAffinity: {required*: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {compose.shoal.io/group: a}}}]}}
  volumes: [{persistentVolumeClaim: {claimName: one}}, {persistentVolumeClaim: {claimName: two}}]
container/c: {volumeMounts: [{mountPath: /z, readOnly: true}]}
pod/d: {affinity: null}`,
	}, {
		// https://github.com/psviderski/uncloud/issues/330
		name:    "a relative directory is uploaded, not looked up on the node",
		compose: `services: {dns: {image: a, volumes: ["./conf:/conf:ro", "../shared:/shared:ro"]}}`,
		files:   map[string]string{"conf/Conffile": "x", "../shared/a": "x"},
		want:    `pod/dns: {volumes: [{image: {reference: files-conf-*}}, {image: {reference: files-shared-*}}]}`,
	}, {
		// https://github.com/psviderski/uncloud/issues/210
		name: "an NFS volume does not become an empty local volume",
		compose: `
services: {a: {image: a, volumes: ["media:/m"]}}
volumes: {media: {driver_opts: {type: nfs, o: "addr=192.0.2.5,nolock,ro", device: ":/srv/media"}}}`,
		remarks: []string{"these mount options are ignored: nolock"},
		want: `
pod/a: {volumes: [{nfs: {server: 192.0.2.5, path: /srv/media}}]}
container/a: {volumeMounts: [{readOnly: true}]}
PersistentVolumeClaim/*: null`,
	}, {
		// https://github.com/psviderski/uncloud/issues/232, https://github.com/kubernetes/kompose/pull/1007
		name: "a config inside a volume, and two secrets as files",
		compose: `
services: {a: {image: a, volumes: ["data:/var/lib/a"], configs: [{source: c, target: /var/lib/a/new/c.json}], secrets: [s_1, s_2]}}
volumes: {data: {}}
configs: {c: {content: c}}
secrets: {s_1: {file: s}, s_2: {file: s}}`,
		files: map[string]string{"s": "s"},
		want: `
container/a:
  volumeMounts:
  - {mountPath: /run/secrets/s_1, subPath: content}
  - {mountPath: /run/secrets/s_2, subPath: content}
  - {mountPath: /var/lib/a}
  - {mountPath: /var/lib/a/new/c.json, subPath: content}`,
	}})
}

// changed returns the names of the workloads, pod templates and Secrets that differ.
func changed(t *testing.T, before, after example) string {
	t.Helper()
	old, names := view(t, before.convert(t)), []string{}
	for name, object := range view(t, after.convert(t)) {
		if kind, rest, _ := strings.Cut(name, "/"); !reflect.DeepEqual(old[name], object) && (kind == "pod" || kind == "Job" || kind == "Secret") {
			names = append(names, kind+"/"+strings.Split(rest, "-")[0])
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// TestConvertRestartsOnlyWhatChanged covers https://github.com/moby/moby/issues/31115 (unchanged services restart) and
// https://github.com/moby/moby/issues/35048 (a config cannot change). Each conversion is in another directory, as on another machine.
func TestConvertRestartsOnlyWhatChanged(t *testing.T) {
	before := example{
		compose: `
services:
  web:
    image: a
    environment: {A: "${A:-1}", B: "2", "C:D": "3"}
    extra_hosts: {a: 192.0.2.1, b: 192.0.2.2}
    volumes: ["./data:/data", "./site:/site"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  proxy: {image: a, configs: [conf], labels: {a: b, c: d}}
  migrate: {image: a}
configs: {conf: {file: conf}}`,
		files: map[string]string{"conf": "1", "site/index.html": "1"},
	}
	for range 5 {
		if got := changed(t, before, before); got != "" {
			t.Fatalf("the same project changed %s", got)
		}
	}
	after := before
	after.files = map[string]string{"conf": "2", "site/index.html": "1"}
	if got, want := changed(t, before, after), "Job/migrate Secret/conf pod/proxy"; got != want {
		t.Errorf("a new config changed %q, want %q", got, want)
	}
	after = before
	after.options = load.Options{Environ: []string{"A=2"}}
	if got, want := changed(t, before, after), "Job/migrate Secret/web pod/web"; got != want {
		t.Errorf("a new variable changed %q, want %q", got, want)
	}
}

func TestConvertSaltsSecretNames(t *testing.T) {
	project, _, err := example{compose: `services: {db: {image: a, environment: {PIN: "1234"}}}`}.load(t)
	if err != nil {
		t.Fatal(err)
	}
	pod := func(salt string) any {
		return view(t, compose.Convert(compose.Input{Project: project, Salt: []byte(salt)}))["pod/db"]
	}
	if reflect.DeepEqual(pod("a"), pod("b")) {
		t.Error("the name of the Secret follows from its content alone, so a reader of pods can guess the content")
	}
}
