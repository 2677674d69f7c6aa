package compose_test

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

// TestProjects converts each subdirectory of $SHOAL_COMPOSE, or of testdata. A project passes if its objects are valid, or if it is refused
// with remedies. If $SHOAL_CONVERTED is set, that directory gets the objects, for a server-side dry run (`just compose DIR`).
func TestProjects(t *testing.T) {
	root := cmp.Or(os.Getenv("SHOAL_COMPOSE"), "testdata")
	entries, err := os.ReadDir(root)
	if err != nil {
		t.Fatal(err)
	}
	total, onOne, onThree := 0, 0, 0
	for _, entry := range entries {
		if !load.HasFile(filepath.Join(root, entry.Name())) {
			continue
		}
		total++
		t.Run(entry.Name(), func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), entry.Name())
			if err := os.CopyFS(dir, os.DirFS(filepath.Join(root, entry.Name()))); err != nil {
				t.Fatal(err)
			}
			t.Setenv("HOME", t.TempDir())
			project := loadWithStandIns(t, dir)
			cluster := nodes("amd64", "amd64", "amd64")
			cluster.RuntimeClasses = []string{}
			three := compose.Convert(compose.Input{Project: project, Cluster: cluster})
			cluster.Nodes = cluster.Nodes[:1]
			one := compose.Convert(compose.Input{Project: project, Cluster: cluster})
			checkResult(t, one)
			checkResult(t, three)
			for _, finding := range one.Findings {
				t.Log([]string{"note:", "warning:", "REFUSED:"}[finding.Severity], finding)
			}
			if three.Err() == nil {
				onThree++
			}
			if one.Err() == nil {
				onOne++
				writeConverted(t, entry.Name(), one)
			}
		})
	}
	t.Logf("%d of %d projects convert unchanged for one node, %d for three nodes", onOne, total, onThree)
	if onOne == 0 {
		t.Errorf("no project of %s converts", root)
	}
}

// loadWithStandIns creates the files and directories that a collection of Compose files lacks: files where the conversion asks for one, and
// directories with content for build contexts and read-only mounts.
func loadWithStandIns(t *testing.T, dir string) *compose.Project {
	t.Helper()
	read := func() *compose.Project {
		project, _, err := load.Project(t.Context(), load.Options{Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		return project
	}
	project := read()
	for _, service := range project.Services {
		for _, v := range service.Volumes {
			local := project.Paths[v.Source]
			if v.Type == types.VolumeTypeBind && local.Kind == compose.Missing && strings.HasPrefix(local.Name, "./") &&
				(v.ReadOnly || service.Build != nil && service.Build.Context == v.Source) && !isAskedFor(project, local) {
				writeFiles(t, v.Source, map[string]string{"stand-in": ""})
			}
		}
	}
	project = read()
	for _, local := range project.Paths {
		if isAskedFor(project, local) && strings.HasPrefix(local.Name, "./") {
			writeFiles(t, dir, map[string]string{local.Name: "stand-in"})
		}
	}
	return read()
}

// isAskedFor reports whether the conversion takes a missing path for a file.
func isAskedFor(project *compose.Project, local compose.Path) bool {
	return slices.ContainsFunc(compose.Convert(compose.Input{Project: project}).Findings, func(f compose.Finding) bool {
		return f.Message == local.Name+" does not exist"
	})
}

func writeConverted(t *testing.T, name string, result *compose.Result) {
	t.Helper()
	dir := os.Getenv("SHOAL_CONVERTED")
	if dir == "" {
		return
	}
	var text []byte
	for _, object := range result.Objects {
		data, err := object.Manifest()
		if err != nil {
			t.Fatal(err)
		}
		text = append(append(text, data...), '\n')
	}
	writeFiles(t, dir, map[string]string{name + ".json": string(text)})
}
