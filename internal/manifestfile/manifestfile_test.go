package manifestfile

import (
	"fmt"
	"strings"
	"testing"
)

const (
	configMap = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
	secret    = `{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "b", "namespace": "shop"}}`
)

func list(items string) string {
	return `{"apiVersion": "v1", "kind": "List", "items": [` + items + `]}`
}

func TestObjects(t *testing.T) {
	nested := secret
	for range maxListDepth + 1 {
		nested = list(nested)
	}
	for text, want := range map[string]string{
		"":            "",
		"# comment\n": "",
		"# one\n---\n" + configMap + "--- # empty\n---\n\n" + secret: "1@3 ConfigMap /a; 2@9 Secret shop/b; ",
		configMap + "data:\n  a: |\n    ---\n":                       "1@1 ConfigMap /a; ",
		secret + "\n\n" + secret:                                     "1@1 Secret shop/b; 2@3 Secret shop/b; ",
		list(secret + ", null, " + list(secret)):                     "1@1, item 1 Secret shop/b; 1@1, item 3, item 1 Secret shop/b; ",
		"{apiVersion: a/v1, kind: AllowList, metadata: {name: c}}":   "1@1 AllowList /c; ",
		"words\n---\n" + configMap:                                   "1@1 " + ErrNoObject.Error() + "; 2@3 ConfigMap /a; ",
		"ApiVersion: v1\nKind: Pod\n":                                "1@1 " + ErrNoObject.Error() + "; ",
		configMap + "---\na: [\n":                                    "1@1 ConfigMap /a; 2@5 yaml: line 5: did not find expected node content; ",
		nested:                                                       "1@1" + strings.Repeat(", item 1", 8) + " lists are nested more than 8 deep; ",
	} {
		var got strings.Builder
		for object, err := range Objects(text) {
			what := fmt.Sprintf("%s %s/%s", object.Kind, object.Namespace, object.Name)
			if err != nil {
				what = err.Error()
			}
			fmt.Fprintf(&got, "%d@%d%s %s; ", object.Document, object.Line, object.Item, what)
		}
		if got.String() != want {
			t.Errorf("%q has %q, want %q", text, got.String(), want)
		}
	}
}

func FuzzObjects(f *testing.F) {
	f.Add(configMap + "---\n" + list(secret))
	f.Add(secret + secret)
	f.Fuzz(func(t *testing.T, text string) {
		for object, err := range Objects(text) {
			if object.Document < 1 || object.Line < 1 || object.Line > strings.Count(text, "\n")+1 {
				t.Errorf("document %d is on line %d", object.Document, object.Line)
			}
			if err == nil && (object.Kind == "" || object.APIVersion == "") {
				t.Errorf("%s has no kind", object.JSON)
			}
		}
	})
}
