package compose_test

// hack/test/record-corpus.sh also compiles this file with each released converter, so it uses only what version 0.5 has.

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/annotations"
)

// corpusProject is a Compose file of testdata/corpus. Its key x-corpus has the exported fields.
type corpusProject struct {
	// DeployedBy lists the conversions that accept the project, as RELEASE/ROLE. The default is all of them.
	DeployedBy *[]string
	// Files are beside the Compose file.
	Files   map[string]string
	Cluster compose.Cluster
	// Warnings are parts of the warnings that a deployment by the role edit gets from this version.
	Warnings []string
	// Refusals are parts of the refusals that this version has for the project, also while it is deployed.
	Refusals []string
	// Restarts has the services to which this version gives other pods, each with a part of the reason in the plan.
	Restarts map[string]string
	// NewClaims are the sources of the claims that this version adds, and Losses the mount points for which it needs consent.
	NewClaims, Losses []string

	name, text string
}

func readCorpus(t *testing.T, dir string) (projects []corpusProject) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has no projects: %v", dir, err)
	}
	for _, file := range files {
		var content struct {
			Project corpusProject `json:"x-corpus"`
		}
		text, err := os.ReadFile(file)
		if err == nil {
			err = yaml.Unmarshal(text, &content)
		}
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		content.Project.name = strings.TrimSuffix(filepath.Base(file), ".yaml")
		content.Project.text = string(text)
		projects = append(projects, content.Project)
	}
	return projects
}

// input returns what a client knows at the first deployment. The role edit knows only its namespace, as with a client or a peer of version 0.5.
// Nothing depends on this machine's user, umask or paths.
func (p corpusProject) input(t *testing.T, role string) compose.Input {
	t.Helper()
	dir := filepath.Join(t.TempDir(), p.name)
	write := func(name, content string) {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("compose.yaml", p.text)
	for name, content := range p.Files {
		write(name, content)
	}
	project, _, err := load.Project(t.Context(), load.Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	owner := annotations.Owner{UID: 1000, GID: 1000, Mode: 0o644}
	project.Owners = &compose.Owners{Checkout: owner, Deployed: owner}
	for source, local := range project.Paths {
		local.Owner = owner
		if local.IsDir {
			local.Owner.Mode = 0o755
		}
		project.Paths[source] = local
	}
	in := compose.Input{Project: project, Cluster: p.Cluster, Salt: []byte("salt"), Images: map[string]compose.Image{}}
	for name, service := range project.Services {
		if service.Image != "" && service.PullPolicy != "never" {
			in.Images[name] = corpusImage(service.Image)
		}
	}
	if role == "edit" {
		in.Cluster = compose.Cluster{Claims: p.Cluster.Claims, Secrets: p.Cluster.Secrets}
	}
	return in
}

func corpusImage(name string) compose.Image {
	image := compose.Image{Reference: name + "@sha256:1", Architectures: []string{"amd64"}, Cmd: []string{"serve"}, Ports: []int32{80}}
	if name == "database" {
		image.Volumes = []string{"/var/lib/rows"}
	}
	return image
}
