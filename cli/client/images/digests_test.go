package images

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"testing"

	"shoal/internal/rules/annotations"
)

// A different layer is a different image, which would restart the pods of an unchanged project. The checksums are those of version 0.5.
func TestLayersOfFilesAreStable(t *testing.T) {
	t.Chdir(t.TempDir())
	const script = `umask 027; mkdir -p site/a/empty site/a.b site/omitted; cd site
seq 2000 >a/table; ln a/table hard; echo x >run; chmod 4710 run; : >a.b/größe; : >omitted/file; truncate -s 20000 sparse; mkfifo pipe
echo long >$(printf %0200d 1); ln -s a link; ln -s /$(printf %0150d 2) dangling; find . -exec touch -h -d @1700000000.75 {} +`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	check := func(what, want string, layer *bytes.Buffer, err error) {
		t.Helper()
		if got := fmt.Sprintf("%.8x", sha256.Sum256(layer.Bytes())); got != want || err != nil {
			t.Errorf("%s: the layer's checksum is %s, want %s (%v)", what, got, want, err)
		}
		layer.Reset()
	}
	layer := &bytes.Buffer{}
	check("directory", "09b6ee011f695f26", layer, writeTree(layer, os.DirFS("site")))

	plain := Selection{
		Omit: func(name string) bool { return name == "omitted" }, Create: []string{"new/file", "a/empty/", "omitted/", "pipe"}, FileName: "content",
	}
	owned := plain
	owned.Owner = func(info fs.FileInfo, mode uint32) annotations.Owner {
		return annotations.Owner{UID: 3_000_000, GID: mode, Mode: uint32(info.Mode().Perm())}
	}
	check("selection", "ccee642cf58743f8", layer, plain.write(layer, "site", true))
	check("fingerprint", "2986c0455ae9843b", layer, plain.write(layer, "site", false))
	check("with owners", "2c0a35942ac54eb9", layer, owned.write(layer, "site", true))
	owned.Create = nil
	check("file", "9b98a4009efb0a37", layer, owned.write(layer, "site/run", true))
	check("link to a directory", "2d7fd5f987f58434", layer, owned.write(layer, "site/link", true))
	check("pipe", "5f70bf18a0860070", layer, owned.write(layer, "site/pipe", true))
}
