package compose_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/cli/client/compose"
)

// database has a named volume, and implicit claims for a file and for an anonymous volume.
const database = `
services:
  db: {image: a, volumes: ["rows:/rows", "./init.sql:/init.sql", /cache]}
  web: {image: a}
volumes: {rows: {}}
`

const replicateAll = "x-shoal: {volumes: {class: replicated}}\n"

var initSQL = map[string]string{"init.sql": "create table rows ();"}

func withDefault(cluster compose.Cluster, class string) compose.Cluster {
	cluster.Storage.Default = class
	return cluster
}

// deployedLocally returns two nodes, on one of which the database has its claims.
func deployedLocally(t *testing.T) compose.Cluster {
	cluster := claimsOf(t, example{compose: database, files: initSQL})
	cluster.Nodes = nodes("amd64", "amd64").Nodes
	for i := range cluster.Claims {
		cluster.Claims[i].Spec.VolumeName = fmt.Sprint("pvc-", i)
	}
	return cluster
}

func TestClassesOfClaims(t *testing.T) {
	classes := func(named, implicit string) string {
		return fmt.Sprintf(`
PersistentVolumeClaim/rows: {spec: {storageClassName: %s}}
PersistentVolumeClaim/init-sql-*: {spec: {storageClassName: %s}}
PersistentVolumeClaim/db-cache-*: {spec: {storageClassName: %[2]s}}`, named, implicit)
	}
	withGuest := withDefault(nodes("amd64", "amd64"), "replicated")
	withGuest.Nodes[1].Guest = true
	growing := deployedLocally(t)
	for i := range growing.Claims {
		growing.Claims[i].Status.Capacity = corev1.ResourceList{"storage": resource.MustParse("128Mi")}
	}
	examples := []example{{
		name: "a failed growth is corrected", cluster: growing,
		compose: strings.Replace(database, "rows: {}", "rows: {x-shoal: {size: 200Mi}}", 1) + "x-shoal: {volumes: {size: 300Mi}}",
		want: `
PersistentVolumeClaim/rows: {spec: {resources: {requests: {storage: 200Mi}}}}
PersistentVolumeClaim/db-cache-*: {spec: {resources: {requests: {storage: 300Mi}}}}`,
	}, {
		name: "a failed growth cannot be withdrawn", compose: database + "x-shoal: {volumes: {size: 128Mi}}", cluster: growing,
		remarks: []string{"the claim rows keeps asking for 10Gi; only a size above its present 128Mi"},
	}, {
		name: "a size without a unit", compose: strings.Replace(database, "rows: {}", "rows: {x-shoal: {class: replicated, size: 20}}", 1),
		refusals: []string{"at least 1Mi, not 20 bytes"},
	}, {
		name: "local until someone chooses otherwise", compose: database, cluster: nodes("amd64", "amd64", "amd64"), want: classes("local", "local"),
	}, {
		name: "one line replicates all claims", compose: database + replicateAll, want: classes("replicated", "replicated"),
		remarks: []string{"the new claim rows gets the class replicated, which reserves and enforces its size of 10Gi", "its size of 1Gi"},
	}, {
		name: "the project's size", compose: database + "x-shoal: {volumes: {class: replicated, size: 2Gi}}",
		want: `
PersistentVolumeClaim/rows: {spec: {resources: {requests: {storage: 2Gi}}}}
PersistentVolumeClaim/init-sql-*: {spec: {resources: {requests: {storage: 2Gi}}}}`,
	}, {
		name: "the project's size shrinks no claim", compose: database + "x-shoal: {volumes: {size: 2Gi}}", cluster: deployedLocally(t),
		want: `PersistentVolumeClaim/rows: {spec: {resources: {requests: {storage: 10Gi}}}}`,
	}, {
		name: "the project's size grows a claim", compose: database + "x-shoal: {volumes: {size: 20Gi}}", cluster: deployedLocally(t),
		want: `PersistentVolumeClaim/db-cache-*: {spec: {resources: {requests: {storage: 20Gi}}}}`,
	}, {
		name: "the cluster's setting", compose: database, cluster: withDefault(nodes("amd64"), "replicated"),
		want: classes("replicated", "replicated"),
	}, {
		name: "the project overrides the cluster", compose: database + "x-shoal: {volumes: {class: local}}",
		cluster: withDefault(nodes("amd64"), "replicated"), want: classes("local", "local"),
	}, {
		name:    "a volume overrides the project",
		compose: strings.Replace(database, "rows: {}", "rows: {x-shoal: {class: local}}", 1) + replicateAll, want: classes("local", "replicated"),
	}, {
		name:    "implicit claims follow a replicated volume",
		compose: strings.Replace(database, "rows: {}", "rows: {x-shoal: {class: replicated}}", 1), want: classes("replicated", "replicated"),
	}, {
		name: "the cluster's setting moves no data", compose: database, cluster: withDefault(deployedLocally(t), "replicated"),
		want: classes("local", "local"),
	}, {
		name: "a guest has only local volumes", compose: strings.Replace(database, "db: {", "db: {x-shoal: {host: node-2}, ", 1),
		cluster: withGuest, want: classes("local", "local"),
	}, {
		name: "a changed class needs consent", compose: database + replicateAll, cluster: deployedLocally(t),
		refusals: []string{"--allow migration", "--allow migration", "--allow migration"},
	}, {
		name: "a misspelt key", compose: database + "x-shoal: {volumes: {klass: replicated}}",
		refusals: []string{"x-shoal.volumes.klass: compose.yaml has this unknown key: did you mean class?"},
	}}
	for i := range examples {
		examples[i].files = initSQL
	}
	run(t, examples)
}

func TestClassChangeBecomesMigrations(t *testing.T) {
	convert := func(text string, cluster compose.Cluster, mayMigrate bool) (migrations string, err error) {
		project, _, err := example{compose: text, files: initSQL}.load(t)
		if err != nil {
			t.Fatal(err)
		}
		result := compose.Convert(compose.Input{Project: project, Cluster: cluster, MayMigrate: mayMigrate})
		for _, m := range result.Migrations {
			migrations += fmt.Sprintf("%.4s %s %s; ", m.Claim, m.To, &m.Size)
		}
		return migrations, result.Err()
	}
	cluster := deployedLocally(t)
	if got, err := convert(database+replicateAll, cluster, true); err != nil ||
		got != "db-c replicated 10Gi; init replicated 1Gi; rows replicated 10Gi; " {
		t.Errorf("%s, %v", got, err)
	}
	if got, err := convert(database, withDefault(cluster, "replicated"), true); err != nil || got != "" {
		t.Errorf("an unchanged file migrates %s, %v", got, err)
	}

	// A migration was interrupted while it re-created the claim rows. An empty claim must not take its place.
	cluster.Storage.Migrating = []string{"rows"}
	terminating := cluster
	terminating.Claims = slices.Clone(cluster.Claims)
	terminating.Claims[0].DeletionTimestamp = &metav1.Time{}
	cluster.Claims = cluster.Claims[1:]
	for _, interrupted := range []compose.Cluster{terminating, cluster} {
		if _, err := convert(database, interrupted, false); err == nil || !strings.Contains(err.Error(), "the claim rows was interrupted") {
			t.Errorf("without consent: %v", err)
		}
		if got, err := convert(database+replicateAll, interrupted, true); err != nil || !strings.Contains(got, "rows replicated") {
			t.Errorf("with consent: %s, %v", got, err)
		}
	}
}

func TestPinnedServicesAreNamed(t *testing.T) {
	const shared = `
services:
  db: {image: a, volumes: ["rows:/rows"]}
  worker: {image: a, volumes: ["rows:/rows", "spool:/spool"]}
  setup: {image: a, volumes: ["rows:/rows"], x-shoal: {job: true}}
  web: {image: a}
volumes: {rows: {x-shoal: {class: replicated}}, spool: {}}
`
	several := nodes("amd64", "amd64")
	unreadableNodes := compose.Cluster{}
	unreadableNodes.Storage.SeveralHosts = true
	const spool = "does not survive its host, because the volume spool is local"
	for name, test := range map[string]struct {
		compose string
		cluster compose.Cluster
		want    []string
	}{
		"one local claim pins its group": {shared, several, []string{"warning db " + spool, "warning worker " + spool}},
		"a user of one namespace":        {shared, unreadableNodes, []string{"warning db " + spool, "warning worker " + spool}},
		"one host":                       {shared, nodes("amd64"), nil},
		"all claims are replicated":      {shared + replicateAll, several, nil},
		"local is chosen": {
			shared + "x-shoal: {volumes: {class: local}}", several, []string{"note db " + spool, "note worker " + spool},
		},
		"an anonymous volume has its path": {
			"services: {db: {image: a, volumes: [/cache]}}", several,
			[]string{"warning db does not survive its host, because the volume /cache of db is local"},
		},
		"a host is chosen": {
			"services: {db: {image: a, x-shoal: {host: node-2}}}", several,
			[]string{"note db does not survive its host, because it must run on node-2"},
		},
	} {
		var got []string
		for _, f := range (example{compose: test.compose, cluster: test.cluster}).convert(t).Findings {
			if strings.Contains(f.Message, "survive") {
				got = append(got, []string{"note", "warning"}[f.Severity]+" "+strings.TrimPrefix(f.Key, "services.")+" "+f.Message)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
}
