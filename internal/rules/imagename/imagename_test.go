package imagename

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	digest := "sha256:" + strings.Repeat("ab", 32)
	for ref, want := range map[string]Name{
		"shoal.internal/shop/web":                 {Namespace: "shop", App: "web", Tag: "latest"},
		"shoal.internal/shop/team/web:1":          {Namespace: "shop", App: "team/web", Tag: "1"},
		"shoal.internal/shop/web@" + digest:       {Namespace: "shop", App: "web", Digest: digest},
		"UI.example.com/shop/web:V_1.0@" + digest: {Namespace: "shop", App: "web", Tag: "V_1.0", Digest: digest},
	} {
		got, err := Parse(ref)
		if err != nil || got != want {
			t.Errorf("%s: got %+v, %v; want %+v", ref, got, err, want)
		}
		if again, err := Parse(got.String()); err != nil || again != got {
			t.Errorf("%s does not parse back: %+v, %v", got, again, err)
		}
	}
	for ref, want := range map[string]string{
		"shoal.internal/web:1":             "default/web",
		"shoal.internal/shop/Web":          "lowercase",
		"shoal.internal/shop/../other/web": "invalid image name",
		"shoal.internal/shop/web@sha256:1": "invalid image name",
		"shoal.internal/":                  "invalid image name",
	} {
		if _, err := Parse(ref); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", ref, err, want)
		}
	}
}

func TestIsLocal(t *testing.T) {
	for ref, want := range map[string]bool{
		"shoal.internal/a/b": true,
		"shoal.internal":     false, "shoal.internal.example.com/a/b": false, "example.com/shoal.internal/b": false, "/a/b": false,
	} {
		if got := IsLocal(ref); got != want {
			t.Errorf("%s: got %v", ref, got)
		}
	}
}
