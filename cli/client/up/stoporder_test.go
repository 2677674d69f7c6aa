package up

import (
	"strings"
	"testing"
)

func TestStopStages(t *testing.T) {
	for graph, want := range map[string]string{
		"db web":                                "",
		"db web:db":                             "web",
		"db migrate:db web:migrate cache":       "web; migrate",
		"db api:db web:api,db worker:db":        "web worker; api",
		"web:gone":                              "",
		"a:b b:a c:a":                           "c",
		"db cache api:db,cache proxy:api other": "proxy; api",
	} {
		var workloads []stoppable
		for entry := range strings.FieldsSeq(graph) {
			name, needs, _ := strings.Cut(entry, ":")
			workloads = append(workloads, stoppable{name: name, needs: strings.Split(needs, ",")})
		}
		var stages []string
		for _, stage := range stopStages(workloads) {
			var names []string
			for _, w := range stage {
				names = append(names, w.name)
			}
			stages = append(stages, strings.Join(names, " "))
		}
		if got := strings.Join(stages, "; "); got != want {
			t.Errorf("%s: the stages are %q, want %q", graph, got, want)
		}
	}
}
