package filecopy

import (
	"archive/tar"
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func write(t *testing.T, name, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// listing returns PATH=CONTENT for each file below a directory.
func listing(t *testing.T, dir string) string {
	t.Helper()
	var entries []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var content []byte
			content, err = os.ReadFile(filepath.Join(dir, name))
			entries = append(entries, name+"="+string(content))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(entries, " ")
}

func TestCopyFollowsDockersRules(t *testing.T) {
	const before = "dir/keep=k old=o"
	for _, c := range []struct{ source, destination, want, refusal string }{
		{"file", "new", "dir/keep=k new=f old=o", ""},
		{"file", "old", "dir/keep=k old=f", ""},
		{"file", "dir", "dir/file=f dir/keep=k old=o", ""},
		{"tree", "new", "dir/keep=k new/a/b=b old=o", ""},
		{"tree/", "dir", "dir/keep=k dir/tree/a/b=b old=o", ""},
		{"tree/.", "dir", "dir/a/b=b dir/keep=k old=o", ""},
		{"tree/.", "new/", "dir/keep=k new/a/b=b old=o", ""},
		{"file", "new/", before, "does not exist"},
		{"file", "new/below", before, "no such file"},
		{"tree", "old", before, "not a directory"},
		{"file/", "new", before, "not a directory"},
		{"missing", "new", before, "no such file"},
	} {
		from, to := t.TempDir(), t.TempDir()
		for name, content := range map[string]string{from + "/file": "f", from + "/tree/a/b": "b", to + "/old": "o", to + "/dir/keep": "k"} {
			write(t, name, content)
		}
		var archive bytes.Buffer
		err := Pack(&archive, Local{}, from+"/"+c.source, false)
		if err == nil {
			err = Unpack(&archive, Local{}, to+"/"+c.destination, nil)
		}
		if got := listing(t, to); got != c.want || (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s to %s gives %q, %v", c.source, c.destination, got, err)
		}
	}
}

func TestShortArchiveKeepsTheOldFile(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/from/file", strings.Repeat("x", 5000))
	write(t, dir+"/to/file", "old")
	var archive bytes.Buffer
	if err := Pack(&archive, Local{}, dir+"/from/file", false); err != nil {
		t.Fatal(err)
	}
	archive.Truncate(3000)
	if err := Unpack(&archive, Local{}, dir+"/to", nil); err == nil || listing(t, dir+"/to") != "file=old" {
		t.Errorf("the directory has %.80q, %v", listing(t, dir+"/to"), err)
	}
}

func TestEntriesStayBelowTheCopiedPath(t *testing.T) {
	for _, entries := range [][]tar.Header{
		{{Name: "other"}},
		{{Name: "top/../other"}},
		{{Name: "top/up", Typeflag: tar.TypeSymlink, Linkname: ".."}, {Name: "top/up/other"}},
		{{Name: "top/hard", Typeflag: tar.TypeLink, Linkname: "other"}},
	} {
		dir := t.TempDir()
		write(t, dir+"/other", "mine")
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for _, header := range append([]tar.Header{{Name: "top/", Typeflag: tar.TypeDir, Mode: 0o755}}, entries...) {
			if err := w.WriteHeader(&header); err != nil {
				t.Fatal(err)
			}
		}
		if err := Unpack(&archive, Local{}, dir, nil); err == nil || listing(t, dir) != "other=mine" {
			t.Errorf("%s: the directory has %q, %v", entries[0].Name, listing(t, dir), err)
		}
	}
}
