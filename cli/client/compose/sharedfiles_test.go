package compose_test

import (
	"slices"
	"strings"
	"testing"

	"shoal/cli/client/compose"
)

func TestPlanWarnsOfSharedFiles(t *testing.T) {
	const (
		live      = "services.web.volumes: the changed files take effect at /app.php in the running pods at once"
		single    = `web: {image: a, volumes: ["./app.php:/app.php"]}`
		rolling   = `web: {image: a, volumes: ["./app.php:/app.php"], x-shoal: {rolling: true}}`
		readOnly  = `web: {image: a, volumes: ["./app.php:/app.php:ro"]}`
		replicas  = `web: {image: a, volumes: ["./app.php:/app.php"], scale: 2}`
		synced    = `web: {image: a, volumes: ["./app.php:/app.php"], scale: 2, x-shoal: {sync: [/app.php]}}`
		migration = single + `, migrate: {image: a, volumes: ["./app.php:/app.php"], x-shoal: {job: true}}`
	)
	for name, c := range map[string]struct {
		before, after, content string
		want                   []string
	}{
		"a rolling update":            {rolling, rolling, "second", []string{live}},
		"unchanged files":             {rolling, rolling, "first", nil},
		"the old pod stops first":     {single, single, "second", nil},
		"a read-only copy":            {readOnly, readOnly, "second", nil},
		"a Job delivers first":        {migration, migration, "second", []string{live}},
		"replicas with x-shoal.sync":  {synced, synced, "second", []string{live}},
		"replicas":                    {replicas, replicas, "second", []string{live}},
		"replicas that were once one": {single, replicas, "first", nil},
		"replicas that ask to go on":  {single, synced, "first", nil},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := deployed(t, example{compose: "services: {" + c.before + "}", files: map[string]string{"app.php": "first"}})
			next := example{compose: "services: {" + c.after + "}", files: map[string]string{"app.php": c.content}, cluster: cluster}
			var warnings []string
			for _, finding := range next.convert(t).Findings {
				if finding.Severity == compose.Warning {
					warnings = append(warnings, finding.String())
				}
			}
			if !slices.EqualFunc(warnings, c.want, strings.HasPrefix) {
				t.Errorf("the warnings are %q, want %q", warnings, c.want)
			}
		})
	}
}
