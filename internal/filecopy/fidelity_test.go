package filecopy

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/archive"
)

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

const oddTree = `umask 022; mkdir -p tree/locked tree/empty; cd tree
seq 2000 >locked/table; ln locked/table hard; echo x >run; chmod 6710 run; chmod 1777 empty; truncate -s 20000 zeros; mkfifo pipe
echo odd >"$(printf 'caf\351 \\')"; echo long >$(printf %0200d 1); ln -s /etc link; chmod 750 locked
find . -exec touch -h -d @1700000000.75 {} +`

func packed(t *testing.T, system FileSystem, source string) *bytes.Buffer {
	t.Helper()
	var tarball bytes.Buffer
	if err := Pack(&tarball, system, source, false); err != nil {
		t.Fatal(err)
	}
	return &tarball
}

// describe returns a line for each entry of an archive.
func describe(t *testing.T, tarball io.Reader) (lines string) {
	t.Helper()
	for reader := tar.NewReader(tarball); ; {
		h, err := reader.Next()
		if errors.Is(err, io.EOF) {
			return lines
		} else if err != nil {
			t.Fatal(err)
		}
		content, _ := io.ReadAll(reader)
		sum := sha256.Sum256(content)
		lines += fmt.Sprintf("%c %.16q %o %d %q %.2x%s\n", h.Typeflag, h.Name, h.Mode, h.ModTime.UnixMilli(), h.Linkname, sum, h.Uname)
	}
}

// The client and the node may be of different versions. This is what version 0.5 writes.
func TestPackWritesTheReleasedFormat(t *testing.T) {
	t.Chdir(t.TempDir())
	shell(t, oddTree)
	const want = `5 "tree/" 755 1700000001000 "" e3b0
0 "tree/00000000000" 644 1700000001000 "" bbdb
0 "tree/caf\xe9 \\" 644 1700000001000 "" 80a3
5 "tree/empty/" 1777 1700000001000 "" e3b0
0 "tree/hard" 644 1700000001000 "" 6251
2 "tree/link" 777 1700000001000 "/etc" e3b0
5 "tree/locked/" 750 1700000001000 "" e3b0
0 "tree/locked/tabl" 644 1700000001000 "" 6251
0 "tree/run" 6710 1700000001000 "" 73cb
0 "tree/zeros" 644 1700000001000 "" 28b4
`
	if got := describe(t, packed(t, Local{}, "tree")); got != want {
		t.Errorf("the archive has\n%sinstead of\n%s", got, want)
	}
}

func TestUnpackKeepsMetadata(t *testing.T) {
	t.Chdir(t.TempDir())
	shell(t, oddTree)
	if os.Geteuid() == 0 {
		shell(t, "chown -h 7:8 tree/link tree/locked tree/zeros")
	}
	for name, owner := range map[string]archive.Owner{"copy": archive.KeepOwner, "mine": nil} {
		if err := Unpack(packed(t, Local{}, "tree"), Local{}, name, owner); err != nil {
			t.Fatal(err)
		}
	}
	shell(t, "cd tree; rm pipe; find . -exec touch -h -d @1700000001 {} +")
	const list = `; find . -type l -printf '%p %l %U\n' -o -printf '%p %m %U %G %T@\n' | sort; cksum hard caf* zeros`
	if got, want := shell(t, "cd copy"+list), shell(t, "cd tree"+list); got != want {
		t.Errorf("the copy has\n%sinstead of\n%s", got, want)
	}
	if got := shell(t, "stat -c %a mine/run mine/empty"); got != "710\n1777\n" {
		t.Errorf("without an owner, the modes are %q", got)
	}
}

// busyFiles has a log that grows, a file that is deleted, and the kernel's files.
type busyFiles struct{ Local }

func (busyFiles) Open(root *os.Root, name string, _ bool) (*os.File, error) {
	switch filepath.Base(name) {
	case "proc", "kcore":
		return nil, ErrVirtual
	case "deleted":
		_ = root.Remove(name)
	case "log":
		_ = root.WriteFile(name, []byte("longer"), 0o644)
	}
	return root.Open(name)
}

func TestPackToleratesARunningContainer(t *testing.T) {
	t.Chdir(t.TempDir())
	shell(t, "mkdir -p top/proc; touch top/proc/1 top/kcore top/deleted top/log")
	if err := Unpack(packed(t, busyFiles{}, "top"), Local{}, "copy", nil); err != nil {
		t.Fatal(err)
	}
	if got := shell(t, "cd copy; find . | sort; cat log"); got != ".\n./log\n./proc\nlonger" {
		t.Errorf("the copy has %q", got)
	}
	for _, source := range []string{"top/proc", "top/kcore"} {
		var tarball bytes.Buffer
		if err := Pack(&tarball, busyFiles{}, source, false); fmt.Sprint(err) != filepath.Base(source)+": "+ErrVirtual.Error() || tarball.Len() > 0 {
			t.Errorf("%s: %d bytes, %v", source, tarball.Len(), err)
		}
	}
}

func TestExtractMerges(t *testing.T) {
	const before = "d 700 dir;f 644 dir/old;l 777 link;"
	for _, c := range []struct {
		entries       []tar.Header
		want, refusal string
	}{
		{[]tar.Header{{Name: "dir/", Mode: 0o777}, {Name: "dir/", Mode: 0o777}, {Name: "./", Mode: 0o777}}, before, ""},
		{[]tar.Header{{Name: "/dir/old", Mode: 0o600}, {Name: "dir/../link", Mode: 0o600}}, "d 700 dir;f 600 dir/old;f 600 link;", ""},
		{[]tar.Header{{Name: "a/", Mode: 0o500}, {Name: "a/", Mode: 0o777}}, "d 500 a;" + before, ""},
		{[]tar.Header{{Name: "hard", Typeflag: tar.TypeLink, Linkname: "dir/old"}}, "d 700 dir;f 644 dir/old;f 644 hard;l 777 link;", ""},
		{[]tar.Header{{Name: "dir/old", Typeflag: tar.TypeLink, Linkname: "dir/old"}}, before, ""},
		{[]tar.Header{{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{"comment": "git"}}}, before, ""},
		{[]tar.Header{{Name: "dir"}}, before, "dir: a file and a directory cannot replace each other"},
		{[]tar.Header{{Name: "link/"}}, before, "a file and a directory cannot replace each other"},
		{[]tar.Header{{Name: "link/new"}}, before, "symbolic link"},
		{[]tar.Header{{Name: "hard", Typeflag: tar.TypeLink, Linkname: "link/old"}}, before, "symbolic link"},
		{[]tar.Header{{Name: "../new"}}, before, "../new: the entry is outside the copied path"},
		{[]tar.Header{{Name: "pipe", Typeflag: tar.TypeFifo}}, before, "pipe: only files, directories and links can be copied"},
	} {
		t.Chdir(t.TempDir())
		shell(t, "umask 022; mkdir -m 700 dir; touch dir/old; ln -s dir link")
		var tarball bytes.Buffer // without an end marker, which Docker does not need either
		w := tar.NewWriter(&tarball)
		for _, header := range c.entries {
			if err := errors.Join(w.WriteHeader(&header), w.Flush()); err != nil {
				t.Fatal(err)
			}
		}
		err := Extract(&tarball, Local{}, ".", nil)
		got := shell(t, `find . -mindepth 1 -printf '%y %m %P\n' | LC_ALL=C sort -k 3 | tr '\n' ';'`)
		if got != c.want || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s gives %q, %v", c.entries[0].Name, got, err)
		}
	}
}
