package crds

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/fake"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

var update = flag.Bool("update", false, "pack the definitions of the module again")

// The CRDs must be those of the Gateway API module that the binary is built with.
func TestDefinitionsAreTheModules(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}} {{.Version}}", "sigs.k8s.io/gateway-api").Output()
	if err != nil {
		t.Fatal(err)
	}
	dir, version, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	if version != Version {
		t.Errorf("the module is %s, the definitions are of %s", version, Version)
	}
	theirs := &apiextensionsv1.CustomResourceDefinitionList{}
	files, err := filepath.Glob(filepath.Join(dir, "config/crd/standard/gateway.networking.k8s.io_*.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "kind: CustomResourceDefinition") {
			continue
		}
		definition := apiextensionsv1.CustomResourceDefinition{}
		if err := yaml.Unmarshal(text, &definition); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		theirs.Items = append(theirs.Items, definition)
	}
	if *update {
		pack(t, theirs)
		return
	}
	ours, err := Definitions()
	if err != nil || len(ours) == 0 || len(ours) != len(theirs.Items) {
		t.Fatalf("%d definitions, the module has %d: %v", len(ours), len(theirs.Items), err)
	}
	for i, want := range theirs.Items {
		want.Labels, want.TypeMeta = ours[i].Labels, metav1.TypeMeta{}
		if !equality.Semantic.DeepEqual(ours[i], &want) {
			t.Errorf("%s differs from the module's: go test ./peer/network/gateway/crds -update", want.Name)
		}
	}
}

func pack(t *testing.T, list *apiextensionsv1.CustomResourceDefinitionList) {
	t.Helper()
	plain, err := list.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("definitions.pb.zst", encoder.EncodeAll(plain, nil), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestInstall(t *testing.T) {
	all, err := Definitions()
	if err != nil {
		t.Fatal(err)
	}
	stored := func(version, owner string) *apiextensionsv1.CustomResourceDefinition {
		o := all[0].DeepCopy()
		o.Annotations[versionAnnotation], o.Labels = version, map[string]string{managedLabel: owner}
		return o
	}
	for name, test := range map[string]struct {
		before  []*apiextensionsv1.CustomResourceDefinition
		count   int
		version string
	}{
		"a new cluster":             {nil, len(all), Version},
		"an older version of ours":  {[]*apiextensionsv1.CustomResourceDefinition{stored("v1.5.0", manager)}, len(all), Version},
		"a newer version of ours":   {[]*apiextensionsv1.CustomResourceDefinition{stored("v1.10.0", manager)}, 1, "v1.10.0"},
		"a user's, whichever it is": {[]*apiextensionsv1.CustomResourceDefinition{stored("v1.2.0", "Helm")}, 1, "v1.2.0"},
		"one that is of no version": {[]*apiextensionsv1.CustomResourceDefinition{stored("main", manager)}, 1, "main"},
	} {
		t.Run(name, func(t *testing.T) {
			client := fake.NewSimpleClientset()
			definitions := client.ApiextensionsV1().CustomResourceDefinitions()
			create := func(ctx context.Context, o *apiextensionsv1.CustomResourceDefinition) error {
				_, err := definitions.Create(ctx, o, metav1.CreateOptions{})
				return err
			}
			for _, o := range test.before {
				if err := create(t.Context(), o); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 {
				if err := Install(t.Context(), definitions, create); err != nil {
					t.Fatal(err)
				}
			}
			list, err := definitions.List(t.Context(), metav1.ListOptions{})
			if err != nil || len(list.Items) != test.count {
				t.Fatalf("%d definitions, want %d: %v", len(list.Items), test.count, err)
			}
			if got, err := definitions.Get(t.Context(), all[0].Name, metav1.GetOptions{}); err != nil || got.Annotations[versionAnnotation] != test.version {
				t.Errorf("version %s, want %s: %v", got.Annotations[versionAnnotation], test.version, err)
			}
		})
	}
}
