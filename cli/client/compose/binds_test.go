package compose_test

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/annotations"
)

// deployed returns a cluster that has the claims and workloads of a project.
func deployed(t *testing.T, e example) compose.Cluster {
	t.Helper()
	cluster := claimsOf(t, e)
	for _, object := range e.convert(t).Objects {
		switch o := object.Object.(type) {
		case *appsv1.Deployment:
			cluster.Workloads = append(cluster.Workloads, compose.Workload{PodTemplateSpec: o.Spec.Template})
		case *batchv1.Job:
			cluster.Workloads = append(cluster.Workloads, compose.Workload{PodTemplateSpec: o.Spec.Template, Completed: true})
		}
	}
	return cluster
}

func TestConvertBindMounts(t *testing.T) {
	const db = `services: {db: {image: a, volumes: ["./data/db:/v"]}`
	const site = `services: {web: {image: a, volumes: ["./html:/html"]}}`
	const backup = db + `, backup: {image: a, volumes: ["./data:/src:ro"]}}`
	page := map[string]string{"html/index.html": "1"}
	withDB, copied := deployed(t, example{compose: db + "}"}), deployedBy03(t, "copy")
	torn := deployed(t, example{compose: `services: {a: {image: a, volumes: ["./data/a:/v"]}, b: {image: a, volumes: ["./data/b:/v"]}}`})
	torn.Claims[1].Annotations["volume.kubernetes.io/selected-node"] = "node-2"
	const shared = `
PersistentVolumeClaim/html-*: {}
pod/web: {volumes: [{name: html-*, emptyDir: null}, {name: html-*, emptyDir: null}]}
podmeta/web: {annotations: {shoal.io/sync: '[{"volume":"html-*","path":"data","from":"html-*"}]'}}
container/web: {volumeMounts: [{subPath: data, readOnly: null}]}`
	replicas := strings.Replace(site, "image: a", "image: a, scale: 2", 1)
	run(t, []example{{
		name: "a directory around a claim shows it", compose: backup, cluster: withDB,
		want: `
container/backup: {volumeMounts: [{mountPath: /src, name: src-*}, {mountPath: /src/db, name: data-db-*, subPath: data, readOnly: true}]}
podmeta/backup: {annotations: {shoal.io/sync: '[{"volume":"src-*","path":"db"}]'}}
pod/backup: {affinity: {podAffinity: {}}}`,
	}, {
		name: "a parent directory shows a claim", cluster: withDB,
		compose: db + `, backup: {image: a, volumes: ["..:/src:ro"]}}`,
		want:    `container/backup: {volumeMounts: [{mountPath: /src}, {mountPath: /src/shop/data/db}]}`,
	}, {
		name: "claims on two nodes cannot be shown together", cluster: torn,
		compose:  `services: {backup: {image: a, volumes: ["./data:/src:ro"]}}`,
		refusals: []string{"claims that are on node-1 and node-2"},
	}, {
		name: "a writable directory with files", compose: site, files: page, remarks: []string{"which starts with its files"},
		want: `
PersistentVolumeClaim/html-*: {}
podmeta/web: {annotations: {shoal.io/seed: null, shoal.io/sync: '[{"volume":"html-*","path":"data","from":"html-*"}]'}}
container/web: {volumeMounts: [{subPath: data, readOnly: null}]}`,
	}, {
		name: "a reader of a writable directory shares its claim", files: page,
		compose: `services: {editor: {image: a, volumes: ["./html:/html"]}, web: {image: a, volumes: ["./html/index.html:/i:ro"]}}`,
		want:    `container/web: {volumeMounts: [{subPath: data/index.html, readOnly: true}]}`,
	}, {
		name: "replicas share a writable directory", files: page, compose: replicas,
		remarks: []string{"all replicas run on one node", "with :ro, it would be a copy that allows replicas on several nodes"},
		want:    shared + "\nDeployment/web: {spec: {strategy: {type: RollingUpdate}}}",
	}, {
		name: "replicas share a writable file", files: page, compose: strings.Replace(replicas, "./html:", "./html/index.html:", 1),
		want: `{PersistentVolumeClaim/html-index-html-*: {}, pod/web: {affinity: {podAffinity: {}}}}`,
	}, {
		name: "replicas spread with a read-only directory", files: page, compose: strings.Replace(replicas, ":/html", ":/html:ro", 1),
		want: `{PersistentVolumeClaim/*: null, pod/web: {affinity: null, volumes: [{image: {}}]}}`,
	}, {
		name: "the pods of all nodes cannot share a directory", files: page,
		compose:  strings.Replace(site, "image: a", "image: a, deploy: {mode: global}", 1),
		refusals: []string{"cannot use the volume at /html on every node: add :ro"},
	}, {
		name: "replicas that need a node each cannot share a directory", files: page,
		compose:  strings.Replace(replicas, "image: a", "image: a, network_mode: host", 1),
		refusals: []string{"only one of them fits on a node: run one replica, or add :ro"},
	}, {
		name: "a writable file that no claim would get", files: page,
		compose:  `services: {web: {image: a, volumes: ["./html:/html", "./html/index.html:/i"], x-shoal: {data: [/html]}}}`,
		refusals: []string{"what the service writes to it would be lost: mount its directory, or add :ro"},
	}, {
		name: "a copy of 0.3 becomes a claim", compose: site, files: page, cluster: copied, want: shared,
		remarks: []string{"the new conversion restarts them once: web"},
	}, {
		name: "a claim of 0.3 gets no local files", compose: site, files: page, cluster: deployedBy03(t, "empty-site"),
		remarks: []string{"not copied without `x-shoal: {sync: [/html]}`", "web (with downtime)"},
		want:    `podmeta/web: {annotations: {shoal.io/sync: null}}`,
	}, {
		name:    "a volume with a name is not shared",
		compose: "services: {a: {image: a, volumes: [\"media:/m\"]}}\nvolumes: {media: {name: shared-media}}",
	}})
}

func TestConvertAsksBeforeDataLeavesSight(t *testing.T) {
	service := func(name string, mounts ...string) string {
		return fmt.Sprintf("name: shop\nvolumes: {rows: {}, other: {}}\nservices: {%s: {image: a, volumes: [%s]}}", name, strings.Join(mounts, ", "))
	}
	replicas := strings.Replace(service("db", "/v"), "image: a", "image: a, scale: 2", 1)
	for name, c := range map[string]struct {
		before, after, want string
		down                bool
	}{
		"a first release":                {before: service("db"), after: service("db", `"rows:/v"`)},
		"a further volume":               {before: service("db", `"rows:/v"`), after: service("db", `"rows:/v"`, `"other:/w"`)},
		"a moved mount":                  {before: service("db", `"rows:/v"`), after: service("db", `"rows:/w"`)},
		"a mount of the parent":          {before: service("db", `"./d/db:/v"`), after: service("db", `"./d:/w"`)},
		"a renamed service":              {before: service("db", `"rows:/v"`), after: service("pg", `"rows:/v"`)},
		"a removed service":              {before: service("db", `"rows:/v"`), after: service("web")},
		"the same project after down":    {before: service("db", `"rows:/v"`, "/w"), after: service("db", `"rows:/v"`, "/w"), down: true},
		"a moved Compose file":           {service("db", `"./data:/v"`), service("db", `"../data:/v"`), "/v starts empty", false},
		"a renamed volume":               {service("db", `"rows:/v"`), service("db", `"other:/v"`), "stays in the claim rows", false},
		"a renamed volume after down":    {service("db", `"rows:/v"`), service("db", `"other:/v"`), "/v starts empty", true},
		"another directory of the claim": {service("db", `"./d:/v"`), service("db", `"./d/sub:/v"`), "/v would no longer show", false},
		"a removed mount":                {service("db", `"rows:/v"`), service("db"), "/v would no longer show", false},
		"a renamed service's own volume": {service("db", "/v"), service("pg", "/v"), "services.pg.volumes: /v starts empty", false},
		"more replicas":                  {before: service("db", "/v"), after: replicas},
		"fewer replicas":                 {before: replicas, after: service("db", "/v")},
		"a path on the node":             {service("db", `"/srv/db:/v"`), service("db", `"rows:/v"`), "stays in the host path /srv/db", false},
	} {
		cluster := deployed(t, example{compose: c.before})
		if c.down {
			cluster.Workloads = nil
		}
		losses := example{compose: c.after, cluster: cluster}.convert(t).Losses
		if (len(losses) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(losses), c.want) {
			t.Errorf("%s: %v, want %q", name, losses, c.want)
		}
	}
}

// A checkout on CI lacks the ignored directories, and must not restart the database.
func TestConvertIsStableWithoutEmptyDirectories(t *testing.T) {
	laptop := example{
		compose: `services: {db: {image: a, volumes: ["./data:/v", "./conf:/conf"]}}`, files: map[string]string{"data/": "", "conf/a": ""},
	}
	ci := example{compose: laptop.compose, files: map[string]string{"conf/a": ""}, cluster: deployed(t, laptop)}
	if before, after := view(t, laptop.convert(t)), view(t, ci.convert(t)); !reflect.DeepEqual(before, after) {
		t.Errorf("CI would write: %v", differences("", before, after))
	}
}

// A service may write to its directory only because GitLab's checkout gave that the mode 0777.
func TestOpenUmaskKeepsTheModeOfADeployedDirectory(t *testing.T) {
	e := example{compose: `services: {db: {image: a, volumes: ["./data:/v"]}}`, files: map[string]string{"data/": ""}}
	project, _, err := e.load(t)
	if err != nil {
		t.Fatal(err)
	}
	for source, local := range project.Paths {
		local.Owner.Mode = 0o777
		project.Paths[source] = local
	}
	convert := func(cluster compose.Cluster) (corev1.PodTemplateSpec, uint32) {
		result := compose.Convert(compose.Input{Project: project, Cluster: cluster})
		i := slices.IndexFunc(result.Objects, func(o compose.Object) bool { _, is := o.Object.(*appsv1.Deployment); return is })
		pod := result.Objects[i].Object.(*appsv1.Deployment).Spec.Template
		rules, err := annotations.SyncRules(pod.Annotations, &pod.Spec)
		if err != nil || len(rules) != 1 {
			t.Fatalf("the rules are %+v (%v)", rules, err)
		}
		return pod, rules[0].Owner.Mode
	}
	cluster := deployed(t, e)
	cluster.Workloads[0].PodTemplateSpec, _ = convert(compose.Cluster{}) // as version 0.6 deployed it
	project.Owners.Checkout.Mode = 0o666
	_, fresh := convert(compose.Cluster{})
	if _, kept := convert(cluster); fresh != 0o755 || kept != 0o777 {
		t.Errorf("a new directory gets %o, and a deployed one %o", fresh, kept)
	}
}

func TestConvertKeepsPrivateFilesPrivate(t *testing.T) {
	project, _, err := example{compose: `services: {a: {image: a, volumes: ["./key:/key:ro"]}}`, files: map[string]string{"key": "k"}}.load(t)
	if err == nil {
		err = os.Chmod(filepath.Join(project.WorkingDir, "key"), 0o600)
	}
	if err == nil {
		project, _, err = load.Project(t.Context(), load.Options{Dir: project.WorkingDir})
	}
	if err != nil {
		t.Fatal(err)
	}
	project.Owners.Deployed = annotations.Owner{UID: 70, GID: 71}
	result := compose.Convert(compose.Input{Project: project})
	i := slices.IndexFunc(result.Objects, func(o compose.Object) bool { _, is := o.Object.(*appsv1.Deployment); return is })
	pod := result.Objects[i].Object.(*appsv1.Deployment).Spec.Template
	rules, err := annotations.SyncRules(pod.Annotations, &pod.Spec)
	inMemory := slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.EmptyDir != nil && v.EmptyDir.Medium == "Memory" })
	if err != nil || len(rules) != 1 || *rules[0].Owner != (annotations.Owner{UID: 70, GID: 71, Mode: 0o600}) || !inMemory ||
		len(result.Uploads) > 0 {
		t.Errorf("the pod is %+v, with the rules %+v (%v)", pod, rules, err)
	}
}

func TestOwnersMapOtherCheckouts(t *testing.T) {
	owners := &compose.Owners{Checkout: annotations.Owner{UID: 1001, GID: 127, Mode: 0o664}, Deployed: annotations.Owner{UID: 1000, GID: 1000}}
	for local, want := range map[annotations.Owner]annotations.Owner{
		{UID: 1001, GID: 127, Mode: 0o775}: {UID: 1000, GID: 1000, Mode: 0o755},
		{UID: 1001, GID: 127, Mode: 0o777}: {UID: 1000, GID: 1000, Mode: 0o777},
		{UID: 999, GID: 999, Mode: 0o770}:  {UID: 999, GID: 999, Mode: 0o770},
	} {
		if got := *owners.Map(local); got != want {
			t.Errorf("%+v becomes %+v, want %+v", local, got, want)
		}
	}
}

func TestConvertDoesNotAskAboutClaimsLeftBehind(t *testing.T) {
	cluster := deployed(t, example{compose: `services: {web: {image: a}, old: {image: a, volumes: [/data]}}`})
	cluster.Workloads = deployed(t, example{compose: `services: {web: {image: a}}`}).Workloads
	later := example{compose: `services: {web: {image: a}, cache: {image: a, volumes: [/data]}}`, cluster: cluster}
	if losses := later.convert(t).Losses; len(losses) > 0 {
		t.Errorf("a new service needs consent: %v", losses)
	}
}
