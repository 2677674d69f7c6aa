package up

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/peer/registry/registrytest"
)

func TestBuildOfAStageRefusesTheProjectsSecretFiles(t *testing.T) {
	l := newLaptop(t)
	l.write("bin/podman", builderScript)
	t.Setenv("PATH", filepath.Join(l.dir, "bin")+string(os.PathListSeparator)+os.Getenv("PATH"))
	l.cluster.Catalog.Change(func(s *registrytest.State) { s.Platforms = []string{"linux/amd64", "linux/arm64"} })
	l.willBuild("amd64", "amd64")
	l.willBuild("arm64", "arm64")
	l.write("shop/compose.yaml", "services: {web: {build: ., secrets: [key]}}\nsecrets: {key: {file: keys/live}}")
	l.write("shop/compose.test.yaml", "secrets: {key: {file: keys/test}}")
	for _, file := range []string{".env", ".env.test", "keys/live", "keys/test"} {
		l.write("shop/"+file, "A=a")
	}
	dir := filepath.Join(l.dir, "shop")
	flags := &Command{Builder: "podman"}
	want := func(stage load.Stage, names ...string) {
		t.Helper()
		options := load.Options{Dir: dir, Stage: stage}
		project, _, err := load.Project(t.Context(), options)
		if err == nil && stage != "" {
			_, _, err = load.Parent(t.Context(), options, project, nil)
		}
		s := must(newImageSet(flags, l.target, must(project, err), stdio.Streams{Out: &l.log, Err: &l.log}))
		defer func() { must(0, s.close()) }()
		must(0, s.readCluster(t.Context()))
		l.log.Reset()
		_, err = s.resolve(t.Context())
		if isRefused := len(names) > 0; (err != nil) != isRefused || strings.Contains(l.log.String(), "Building") == isRefused {
			t.Errorf("stage %q has the result %v, want a refusal of %v:\n%s", stage, err, names, &l.log)
		}
		for _, name := range names {
			if text := fmt.Sprint(err); !strings.Contains(text, "add the line `"+name+"` to .dockerignore") ||
				!strings.Contains(text, "--allow shared-resource") {
				t.Errorf("stage %q has no remedy for %s: %v", stage, name, err)
			}
		}
	}
	want("")
	want("test", ".env", "keys/live")
	l.write("shop/.dockerignore", "keys/live")
	want("test", ".env")
	flags.Allow = []string{"shared-resource"}
	want("test")
	flags.Allow = nil

	// Some frameworks commit a .env of defaults, which their images need.
	if out, err := exec.Command("sh", "-c", `cd "$0" && git init -q && git add .env`, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want("test")
}
