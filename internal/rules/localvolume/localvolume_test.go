package localvolume

import (
	"fmt"
	"strings"
	"testing"

	storagev1 "k8s.io/api/storage/v1"
)

func TestNodePathOfHonoursOrRefusesEveryParameter(t *testing.T) {
	for _, test := range []struct{ key, value, want string }{
		{NodePath, "/mnt//disk/", "/mnt/disk <nil>"},
		{NodePath, "", "absolute path"},
		{NodePath, "disk", "absolute path"},
		{NodePath, "/", "absolute path"},
		{NodePath, "/mnt/../etc", "absolute path"},
		{NodePath, "/mnt/" + DiskDir + "/pvc-1", "absolute path"},
		{"nodepath", "/mnt", `"nodepath" is not supported`},
		{"pathPattern", "{{ .PVC.Name }}", `"pathPattern" is not supported`},
	} {
		dir, err := NodePathOf(&storagev1.StorageClass{Parameters: map[string]string{test.key: test.value}})
		if got := fmt.Sprintf("%s %v", dir, err); !strings.Contains(got, test.want) {
			t.Errorf("%s: %q gives %s", test.key, test.value, got)
		}
	}
}

func TestNodePathAt(t *testing.T) {
	for dir, want := range map[string]string{
		PathIn("/mnt", "pvc-1"): "/mnt", PathIn("/mnt", "pvc-2"): "", "/var/lib/shoal/volumes/pvc-1": "", DiskDir + "/pvc-1": "", "": "",
	} {
		if got := NodePathAt(dir, "pvc-1"); got != want {
			t.Errorf("%q is in %q, want %q", dir, got, want)
		}
	}
}
