package manifests

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func write(t *testing.T, files map[string]string) {
	t.Helper()
	t.Chdir(t.TempDir())
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

const (
	asYAML = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
	asJSON = `{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "b", "namespace": "shop"}}`
)

func TestReadKeepsFileAndLine(t *testing.T) {
	write(t, map[string]string{
		"k8s/a.yaml":        "\ufeff" + strings.ReplaceAll("# one\n---\n"+asYAML+"data:\n  a: |\n    ---\n--- # empty\n---\n\n"+asYAML, "\n", "\r\n"),
		"k8s/b.JSON":        asJSON + "\n\n" + asJSON,
		"k8s/sub/list.yml":  `{apiVersion: v1, kind: List, items: [` + asJSON + `]}`,
		"k8s/README.md":     "text",
		"k8s/.git/x.yaml":   "text",
		"k8s/.a.yaml.swp":   "text",
		"k8s/.editor.yaml":  "text",
		"k8s/sub/null.yaml": "# nothing\n",
	})
	set, err := Read([]string{"k8s", Stdin}, strings.NewReader(asYAML))
	if err != nil {
		t.Fatal(err)
	}
	var sources []string
	for _, manifest := range set.Manifests {
		sources = append(sources, manifest.Source)
	}
	want := "k8s/a.yaml:3|k8s/a.yaml:12|k8s/b.JSON:1|k8s/b.JSON:3|k8s/sub/list.yml:1, item 1|-:1"
	if got := strings.Join(sources, "|"); got != want || set.Namespace != "shop" {
		t.Errorf("sources %s in namespace %q, want %s", got, set.Namespace, want)
	}
}

func TestReadListsAllProblems(t *testing.T) {
	write(t, map[string]string{
		"k8s/twice.yaml": asYAML + "---\n" + asYAML + "kind: Secret\n", "k8s/values.yaml": "replicas: 3\n", "k8s/tab.yaml": "metadata:\n\tname: a\n",
		"overlay/kustomization.yaml": "", "empty/README.md": "",
	})
	_, err := Read([]string{"k8s", "overlay", "missing.yaml"}, nil)
	for _, want := range []string{"line 8", "values.yaml:1: not a Kubernetes", "tab.yaml, line 2", "kubectl kustomize overlay", "missing.yaml"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("no %q in: %v", want, err)
		}
	}
	if _, err := Read([]string{"empty"}, nil); err == nil || !strings.Contains(err.Error(), "has no manifests") {
		t.Errorf("an empty directory: %v", err)
	}
}

func TestProjectName(t *testing.T) {
	write(t, map[string]string{"shop/k8s/prod/a.yaml": "", "shop.v2/blog.yaml": ""})
	for path, want := range map[string]string{
		"shop": "shop", "shop/k8s/": "shop-k8s", "shop/k8s/prod": "shop-k8s-prod", "shop.v2": "shop.v2", "shop.v2/blog.yaml": "blog",
	} {
		if got, err := ProjectName(path); got != want || err != nil {
			t.Errorf("%s is named %q (%v), want %q", path, got, err, want)
		}
	}
}

func TestIsManifest(t *testing.T) {
	write(t, map[string]string{"a": asYAML, "b": asJSON, "c": "services:\n  a:\n    command: '{\"apiVersion\": 1}'\n", "d": "include: [c]"})
	if !IsManifest("a") || !IsManifest("b") || IsManifest("c") || IsManifest("d") {
		t.Error("only a and b are manifests")
	}
	write(t, map[string]string{"flow": "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n"})
	if !IsManifest("flow") {
		t.Error("a manifest in YAML's flow style is taken for a Compose file")
	}
}

func FuzzAddFile(f *testing.F) {
	f.Add(asYAML + "---\n" + asYAML)
	f.Add(asJSON + " " + asJSON)
	f.Fuzz(func(t *testing.T, text string) {
		set := &Set{}
		if set.addFile("f", text) != nil {
			return
		}
		for _, manifest := range set.Manifests {
			if len(manifest.Object) == 0 || manifest.Object[0] != '{' {
				t.Errorf("%s is not an object: %s", manifest.Source, manifest.Object)
			}
		}
	})
}
