package compose_test

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

// claimsOf returns a cluster that has the claims of a project.
func claimsOf(t *testing.T, e example) compose.Cluster {
	t.Helper()
	var cluster compose.Cluster
	for _, object := range e.convert(t).Objects {
		if claim, isClaim := object.Object.(*corev1.PersistentVolumeClaim); isClaim {
			claim.Annotations["volume.kubernetes.io/selected-node"] = "node-1"
			cluster.Claims = append(cluster.Claims, *claim)
		}
	}
	return cluster
}

func TestConvertVolumes(t *testing.T) {
	const named = "services: {db: {image: a, volumes: [\"db_data:/data\"]}}\nvolumes: {db_data: %s}"
	withSettings := func(settings string) string { return strings.Replace(named, "%s", settings, 1) }
	replicated := claimsOf(t, example{compose: withSettings("{x-shoal: {class: replicated, size: 2Gi}}")})
	onNode1 := claimsOf(t, example{compose: withSettings("{}")})
	onNode1.Nodes = nodes("amd64", "amd64").Nodes
	const dataBind = `services: {db: {image: a, volumes: ["./data:/data"]}}`
	const hostPath = `services: {db: {image: a, volumes: ["/srv/db:/data", "/etc/localtime:/etc/localtime:ro"]}}`
	run(t, []example{{
		name:    "a named volume",
		compose: withSettings("{}"),
		want: `
PersistentVolumeClaim/db-data: {spec: {storageClassName: local, accessModes: [ReadWriteOnce]}}
container/db: {volumeMounts: [{name: db-data-*, mountPath: /data, subPath: data}]}
podmeta/db: {annotations: {shoal.io/seed: db-data-*}}
Deployment/db: {spec: {strategy: {type: Recreate}}}`,
	}, {
		name: "a claim keeps its class and size", compose: withSettings("{}"), cluster: replicated,
		want: `PersistentVolumeClaim/db-data: {spec: {storageClassName: replicated, resources: {requests: {storage: 2Gi}}}}`,
	}, {
		name: "a claim cannot change its class", compose: withSettings("{x-shoal: {class: local}}"), cluster: replicated,
		refusals: []string{"has the class replicated, which cannot change"},
	}, {
		name: "a change of class names the migration", compose: withSettings("{x-shoal: {class: local}}"), cluster: replicated,
		refusals: []string{"peer volume migrate"},
	}, {
		name: "another project's claim", compose: withSettings("{}"), cluster: replicated, options: load.Options{Name: "blog"},
		refusals: []string{"the claim db-data exists and holds other data"},
	}, {
		name: "an external claim", compose: withSettings("{external: true}"), cluster: replicated, options: load.Options{Name: "blog"},
		want: `{PersistentVolumeClaim/*: null, container/db: {volumeMounts: [{subPath: data}]}}`,
	}, {
		name: "a missing external claim", compose: withSettings("{external: true}"),
		cluster: compose.Cluster{Claims: []corev1.PersistentVolumeClaim{}}, refusals: []string{"the claim db-data does not exist"},
	}, {
		name:    "a service does not move away from its claim",
		compose: "services: {db: {image: a, volumes: [\"db_data:/data\"], x-shoal: {host: node-2}}}\nvolumes: {db_data: {}}",
		cluster: onNode1, refusals: []string{"the claim db-data is on node-1"},
	}, {
		name:     "volumes whose names collide",
		compose:  "services: {db: {image: a, volumes: [\"a_b:/1\", \"a.b:/2\"]}}\nvolumes: {a_b: {}, a.b: {}}",
		refusals: []string{"both need a PersistentVolumeClaim named a-b"},
	}, {
		name:    "anonymous volumes, and those of the image",
		compose: `services: {db: {image: a, volumes: [/cache, "./data:/var/lib/db"]}, web: {image: a, scale: 2, volumes: [/cache]}}`,
		images:  map[string]compose.Image{"db": {Volumes: []string{"/var/lib/db/", "/logs"}}, "web": {Volumes: []string{"/logs"}}},
		want: `
container/db: {volumeMounts: [{mountPath: /cache}, {mountPath: /logs}, {mountPath: /var/lib/db}]}
PersistentVolumeClaim/db-cache-*: {}
PersistentVolumeClaim/db-logs-*: {}
PersistentVolumeClaim/web-cache-*-2: {metadata: {annotations: {compose.shoal.io/source: service web at /cache (replica 2)}}}
PersistentVolumeClaim/web-logs-*-2: {}
pod/web:
  affinity: null
  volumes:
    - {ephemeral: {volumeClaimTemplate: {metadata: {annotations: {compose.shoal.io/replica-claim: web-cache-*}}}}}
    - {ephemeral: {volumeClaimTemplate: {metadata: {annotations: {compose.shoal.io/replica-claim: web-logs-*}}}}}
Deployment/web: {spec: {strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}}}`,
	}, {
		name:    "the claims of replicas follow the project's class",
		compose: `{x-shoal: {volumes: {class: replicated}}, services: {web: {image: a, scale: 2, volumes: [/cache]}}}`,
		want:    `PersistentVolumeClaim/web-cache-*-2: {spec: {storageClassName: replicated}}`,
	}, {
		name:    "a tmpfs stands in for the claims of replicas",
		compose: `services: {web: {image: a, scale: 2, tmpfs: /logs}}`, images: map[string]compose.Image{"web": {Volumes: []string{"/logs"}}},
		want: `{PersistentVolumeClaim/*: null, Deployment/web: {spec: {strategy: {rollingUpdate: {maxSurge: 1}}}}}`,
	}, {
		name:    "missing and empty directories are data",
		compose: `services: {db: {image: a, volumes: ["./data:/a", "./data/wal:/b", "./empty:/c"]}}`,
		files:   map[string]string{"empty/.gitkeep": ""},
		remarks: []string{"./data becomes the new claim data-"},
		want: `
container/db: {volumeMounts: [{name: data-*, subPath: data}, {name: data-*, subPath: data/wal}, {name: empty-*, subPath: data}]}
pod/db: {volumes: [{persistentVolumeClaim: {}}, {persistentVolumeClaim: {}}]}`,
	}, {
		name:    "an empty directory is data only if some service writes to it",
		compose: `services: {web: {image: a, volumes: ["./certs:/certs:ro", "./data:/all:ro"]}, db: {image: a, volumes: ["./data/db:/db"]}}`,
		remarks: []string{"./certs has no files, so /certs is empty"},
		want: `
PersistentVolumeClaim/certs-*: null
container/web: {volumeMounts: [{name: data-*, subPath: data}, {name: certs-*}]}
container/db: {volumeMounts: [{name: data-*, subPath: data/db}]}`,
	}, {
		name: "a path that was a claim stays one", compose: dataBind, cluster: deployedBy03(t, "empty-data"),
		files:   map[string]string{"data/rows": "local"},
		remarks: []string{"the files on this machine are not copied"},
		want:    `{PersistentVolumeClaim/data-*: {}, pod/db: {volumes: [{persistentVolumeClaim: {}}]}}`,
	}, {
		name:    "a directory that is declared as data",
		compose: `services: {db: {image: a, volumes: ["./data:/data"], x-shoal: {data: [/data/]}}}`,
		files:   map[string]string{"data/rows": "local"},
		want:    `pod/db: {volumes: [{persistentVolumeClaim: {}}]}`,
	}, {
		name:    "files",
		compose: `services: {web: {image: a, volumes: ["./nginx.conf:/etc/nginx.conf:ro", "./run.sh:/run.sh:ro", "./big.db:/big.db:ro"]}}`,
		files:   map[string]string{"nginx.conf": "a\r\n", "run.sh": "#!/bin/sh", "big.db": strings.Repeat("x", compose.MaxSecretSize+1)},
		want: `
Secret/nginx-conf-*: {immutable: true, text: {content: "a\r\n"}}
pod/web: {volumes: [{image: {}}, {secret: {defaultMode: 292}}, {secret: {defaultMode: 365}}]}
container/web: {volumeMounts: [{subPath: content}, {subPath: content}, {subPath: content}]}
Deployment/web: {spec: {strategy: {type: RollingUpdate}}}`,
	}, {
		name: "missing files",
		compose: `
services: {web: {image: a, volumes: ["./nginx.conf:/a", "./Caddyfile:/b"], secrets: [key, token], x-shoal: {data: [/c]}}}
secrets: {key: {file: key.pem}, token: {environment: TOKEN}}`,
		refusals: []string{
			"./key.pem does not exist", "the variable TOKEN is not set", "./Caddyfile does not exist", "./nginx.conf does not exist",
			"nothing is mounted at /c",
		},
	}, {
		name: "a host path on one node", compose: hostPath, cluster: nodes("amd64"),
		want: `
pod/db:
  volumes: [{hostPath: {path: /etc/localtime}}, {hostPath: {path: /srv/db}}]
  affinity: {nodeAffinity: {required*: {nodeSelectorTerms: [{matchExpressions: [{values: [node-1]}]}]}}}`,
	}, {
		name: "a host path on several nodes", compose: hostPath, cluster: nodes("amd64", "amd64"),
		refusals: []string{"host path /srv/db differs from node to node: name the node in x-shoal.host"},
	}, {
		name: "secrets and configs",
		compose: `
services:
  web:
    image: a
    secrets: [{source: token, target: api, mode: 0400}, shared_key]
    configs: [motd]
secrets: {token: {environment: TOKEN}, shared_key: {external: true}}
configs: {motd: {content: "hello ${TOKEN}"}}`,
		options: load.Options{Environ: []string{"TOKEN=t"}},
		cluster: compose.Cluster{Secrets: map[string][]string{"shared-key": {"key"}}},
		want: `
Secret/token-*: {text: {content: t}}
Secret/motd-*: {text: {content: hello t}}
container/web: {volumeMounts: [{mountPath: /motd}, {mountPath: /run/secrets/api}, {mountPath: /run/secrets/shared_key, subPath: key}]}
pod/web: {volumes: [{}, {secret: {secretName: shared-key}}, {secret: {defaultMode: 256}}]}`,
	}})
}

func TestConvertIgnoresItsOwnClaims(t *testing.T) {
	first := example{compose: `
services:
  db: {image: a, volumes: ["rows:/rows", "./data:/a", "./data/wal:/b", /cache]}
  migrate: {image: a, volumes: ["rows:/rows"], x-shoal: {job: true}}
volumes: {rows: {x-shoal: {size: 1024Mi}}}`}
	second := first
	second.cluster = claimsOf(t, first)
	if before, after := view(t, first.convert(t)), view(t, second.convert(t)); !reflect.DeepEqual(before, after) {
		t.Errorf("a second deployment would write: %v", differences("", before, after))
	}
}

func TestConvertUploads(t *testing.T) {
	e := example{
		compose: `services: {web: {image: a, volumes: ["./app:/app:ro", /app/node_modules, "./app.ini:/app/conf/app.ini"]}}`,
		files:   map[string]string{"app/main.js": "1", "app/node_modules/big": "22", "app/.git/HEAD": "333", "app.ini": ""},
		images:  map[string]compose.Image{"web": {Volumes: []string{"/app/tmp"}}},
	}
	uploads := e.convert(t).Uploads
	if want := []string{"conf/app.ini", "node_modules/", "tmp/"}; len(uploads) != 1 || !slices.Equal(uploads[0].MountPoints, want) {
		t.Fatalf("uploads: %+v, want the mount points %v", uploads, want)
	}
	project, _, err := e.load(t)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(project.WorkingDir, "app")
	if local := project.Paths[dir]; local.Size != 1 {
		t.Errorf("hidden files are counted: %+v", local)
	}
	if err := os.Truncate(filepath.Join(dir, "main.js"), compose.MaxUploadSize+1); err != nil {
		t.Fatal(err)
	}
	if project, _, err = load.Project(t.Context(), load.Options{Dir: project.WorkingDir}); err != nil {
		t.Fatal(err)
	}
	if err := compose.Convert(compose.Input{Project: project}).Err(); err == nil || !strings.Contains(err.Error(), "x-shoal: {data: [/app]}") {
		t.Errorf("a large directory: %v", err)
	}
}
