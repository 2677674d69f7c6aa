package compose_test

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/delivery"
	"shoal/peer/wire/releaseapi"
)

// withLargeFile loads a project in which one file is too large to be delivered.
func withLargeFile(t *testing.T, e example, name string) *compose.Project {
	t.Helper()
	project, _, err := e.load(t)
	if err == nil {
		err = os.Truncate(filepath.Join(project.WorkingDir, name), compose.MaxUploadSize+1)
	}
	if err == nil {
		project, _, err = load.Project(t.Context(), load.Options{Dir: project.WorkingDir})
	}
	if err != nil {
		t.Fatal(err)
	}
	return project
}

func TestConvertFindsDataToMove(t *testing.T) {
	project := withLargeFile(t, example{
		compose: `
services:
  db: {image: a, volumes: ["rows:/rows", /cache, "./conf:/conf"], x-shoal: {host: node-2}}
  web: {image: a, volumes: ["./library:/library:ro", "./keys:/keys", "./empty:/empty"], x-shoal: {data: [/keys]}}
volumes: {rows: {}}`,
		files: map[string]string{"library/film": "", "conf/a": "", "keys/a": ""},
	}, "library/film")
	in := compose.Input{Project: project, Cluster: nodes("amd64", "amd64")}
	if err := compose.Convert(in).Err(); !strings.Contains(fmt.Sprint(err), "--copy-data=all") {
		t.Errorf("without consent: %v", err)
	}
	in.MayCopyData = true
	result := compose.Convert(in)
	checkResult(t, result)
	var got []string
	for _, m := range result.Moves {
		got = append(got, fmt.Sprintf("%s|%s|%t|%t", m.Name, m.Home, m.Delivered, m.Required))
	}
	if want := []string{
		"volume shop_rows|node-2|false|false", "the volume of db at /cache|node-2|false|false", "./conf|node-2|true|false",
		"./library||false|true", "./keys||false|false",
	}; result.Err() != nil || !slices.Equal(got, want) {
		t.Errorf("the moves are %q (%v), want %q", got, result.Err(), want)
	}
}

func TestConvertNeverTakesTheProjectForData(t *testing.T) {
	project := withLargeFile(t, example{compose: `services: {web: {image: a, volumes: [".:/app"]}}`, files: map[string]string{"big": ""}}, "big")
	if err := compose.Convert(compose.Input{Project: project, MayCopyData: true}).Err(); !strings.Contains(fmt.Sprint(err), "too much to copy") {
		t.Errorf("a large project: %v", err)
	}
}

func TestConvertSaysWhichDataAServiceGets(t *testing.T) {
	const named = "services: {db: {image: a, volumes: [\"rows:/rows\"]}}\nvolumes: {rows: {}}"
	const bind = `services: {db: {image: a, volumes: ["./data:/data"]}}`
	interrupted := claimsOf(t, example{compose: named})
	interrupted.Claims[0].Annotations[compose.MovingAnnotation] = "true"
	run(t, []example{
		{name: "an interrupted copy", compose: named, cluster: interrupted, refusals: []string{"the claim rows was interrupted"}},
		{name: "a new claim", compose: bind, remarks: []string{"nothing is copied back"}},
		{
			name: "a directory that was deleted after down", compose: bind, cluster: claimsOf(t, example{compose: bind}),
			remarks: []string{"./data continues with the data in the claim data-", "`peer volume import ./data --replace`"},
		},
	})
}

func TestConvertRestrictsWriters(t *testing.T) {
	e := example{
		compose: `services: {db: {image: a, environment: {PUID: 911, PORT: 80}, volumes: ["./my.cnf:/my.cnf"]}}`,
		files:   map[string]string{"my.cnf": ""},
	}
	for name, prepare := range map[string]func(*compose.Input){
		"from macOS":       func(in *compose.Input) { in.Project.Owners = nil },
		"over version 0.3": func(in *compose.Input) { in.Cluster = deployedBy03(t, "copied-file") },
	} {
		project, _, err := e.load(t)
		if err != nil {
			t.Fatal(err)
		}
		in := compose.Input{Project: project}
		prepare(&in)
		want := map[string]any{
			"podmeta/db": map[string]any{"annotations": map[string]any{delivery.WritersAnnotation: "0,911"}},
			"pod/db":     map[string]any{"securityContext": map[string]any{"supplementalGroups": []any{float64(delivery.WritersGroup)}}},
		}
		for _, difference := range differences("", want, view(t, compose.Convert(in))) {
			t.Errorf("%s: %s", name, difference)
		}
	}
}

func TestRestartTakesOnlyTheEditsOfFiles(t *testing.T) {
	const project = `
services:
  web:
    image: ${IMAGE:-a}
    volumes: ["./nginx.conf:/nginx.conf:ro", "./app.ini:/app.ini", "./conf.d:/conf.d", "./static:/static:ro"]
    secrets: [token]
  other: {image: a, volumes: ["./nginx.conf:/nginx.conf:ro"]}
secrets: {token: {environment: IMAGE}}`
	convert := func(image string, files map[string]string) (parts []compose.Part, targets map[string][]string) {
		result := example{compose: project, files: files, options: load.Options{Environ: []string{"IMAGE=" + image}}}.convert(t)
		for _, object := range result.Objects {
			data, _ := object.Manifest() // convert has checked it
			part, err := compose.ReadPart(releaseapi.Manifest{Object: data})
			if err != nil {
				t.Fatal(err)
			}
			parts = append(parts, part)
		}
		return parts, map[string][]string{"web": result.LocalTargets["web"]}
	}
	podOf := func(parts []compose.Part, service string) any {
		return parts[slices.IndexFunc(parts, func(p compose.Part) bool { return p.Pod != nil && p.Service == service })].Pod
	}
	before := map[string]string{"nginx.conf": "1", "app.ini": "1"}
	after := map[string]string{"nginx.conf": "2", "app.ini": "2", "conf.d/new": "2", "static/new": "2"}
	deployed, targets := convert("a", before)
	unchanged, _ := convert("b", before)
	if _, edited, err := compose.WithEdits(deployed, unchanged, targets); err != nil || len(edited) > 0 {
		t.Errorf("another image and variable change %v (%v)", edited, err)
	}
	present, _ := convert("b", after)
	want, _ := convert("a", after)
	parts, edited, err := compose.WithEdits(deployed, present, targets)
	if err != nil || !slices.Equal(edited, []string{"web"}) || !reflect.DeepEqual(podOf(parts, "other"), podOf(deployed, "other")) {
		t.Fatalf("the edits change %v (%v)", edited, err)
	}
	if got := podOf(parts, "web"); !reflect.DeepEqual(got, podOf(want, "web")) {
		t.Errorf("the pod is\n%v\nwant\n%v", got, podOf(want, "web"))
	}
	if len(parts) != len(deployed)+1 { // other keeps the old nginx.conf
		t.Errorf("%d objects become %d", len(deployed), len(parts))
	}
}
