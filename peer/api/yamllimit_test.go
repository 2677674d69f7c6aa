package api_test

import (
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
)

func TestYAMLAliasesAreBounded(t *testing.T) {
	namespace(t, "aliases")
	manifest := func(aliases int) []byte {
		return []byte("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {a: &a " + strings.Repeat("x", 100_000) + ", b: *a}\n" +
			strings.Repeat("unknown:\n", min(aliases, 1)) + strings.Repeat("- *a\n", aliases))
	}
	client := admin.CoreV1().RESTClient()
	for aliases, refused := range map[int]bool{0: false, 100: true} {
		create := client.Post().SetHeader("Content-Type", "application/yaml")
		apply := client.Patch(types.ApplyPatchType).Name("a")
		for _, request := range []*rest.Request{create, apply} {
			err := request.Namespace("aliases").Resource("configmaps").Param("dryRun", "All").Param("fieldManager", "test").
				Body(manifest(aliases)).Do(t.Context()).Error()
			if refused && !apierrors.IsRequestEntityTooLargeError(err) || !refused && err != nil {
				t.Errorf("%d more aliases: %v", aliases, err)
			}
		}
	}
}
