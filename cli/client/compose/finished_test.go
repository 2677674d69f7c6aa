package compose_test

import (
	"testing"

	"shoal/cli/client/compose"
	"shoal/peer/wire/releaseapi"
)

func TestFinishedServiceKeepsItsPlacement(t *testing.T) {
	seedOf := func(seed, others string) compose.Part {
		t.Helper()
		text := "volumes: {rows: {}, more: {}}\nservices:\n  seed: {image: seed, restart: \"no\", " + seed + "}\n" + others
		nodes := []compose.Node{{Name: "a", Architecture: "amd64"}, {Name: "b", Architecture: "amd64"}}
		result := example{compose: text, cluster: compose.Cluster{Nodes: nodes}}.convert(t)
		for _, object := range result.Objects {
			manifest, err := object.Manifest()
			if err != nil {
				t.Fatal(err)
			}
			if part, _ := compose.ReadPart(releaseapi.Manifest{Object: manifest}); part.Service == "seed" && part.Pod != nil {
				return part
			}
		}
		t.Fatalf("no workload: %v", result.Err())
		return compose.Part{}
	}
	const (
		seed   = `volumes: ["rows:/rows"]`
		db     = `  db: {image: db, volumes: ["rows:/rows", "more:/more"]}`
		pinned = `  db: {image: db, volumes: ["rows:/rows"], x-shoal: {host: b}}`
	)
	for name, c := range map[string]struct {
		before, after compose.Part
		stays         bool
	}{
		"a neighbor comes":          {seedOf(seed, ""), seedOf(seed, db), true},
		"a neighbor goes":           {seedOf(seed, db), seedOf(seed, ""), true},
		"a neighbor gets a node":    {seedOf(seed, db), seedOf(seed, pinned), true},
		"a neighbor and a variable": {seedOf(seed, ""), seedOf(seed+", environment: {V: a}", db), false},
		"another volume":            {seedOf(seed, db), seedOf(`volumes: ["more:/rows"]`, db), false},
		"another node":              {seedOf(seed+", x-shoal: {host: a}", ""), seedOf(seed+", x-shoal: {host: b}", ""), false},
	} {
		if c.after.HasSamePods(c.before) {
			t.Errorf("%s: the conversion does not change the pod", name)
		}
		if kept, err := c.after.KeepPlacement(c.before); err != nil || kept != c.stays || c.after.HasSamePods(c.before) != c.stays {
			t.Errorf("%s: kept %t, error %v", name, kept, err)
		}
	}
}
