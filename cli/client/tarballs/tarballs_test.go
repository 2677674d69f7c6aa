package tarballs

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal/cli/client/stdio"
)

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func load(t *testing.T, source, owner string, in io.Reader) (tarball []byte, err error) {
	err = Load(t.Context(), source, owner, stdio.Streams{In: in}, func(from io.Reader) (err error) {
		tarball, err = io.ReadAll(from)
		return err
	})
	return tarball, err
}

func writes(tarball []byte, failure error) func(io.Writer) error {
	return func(to io.Writer) error {
		_, err := to.Write(tarball)
		return errors.Join(err, failure)
	}
}

const tree = `mkdir -p data/db; seq 50000 >data/db/table; ln data/db/table data/hard; ln -s /run/db.sock data/link
chmod 750 data; chmod 400 data/hard; tar -C data -cf plain.tar .`

func TestLoadDecompresses(t *testing.T) {
	t.Chdir(t.TempDir())
	want := []byte(shell(t, tree+"; gzip -k plain.tar; bzip2 -k plain.tar; xz -0k plain.tar; cat plain.tar"))
	for _, name := range []string{"saved.tgz", "saved.tar.zst", "saved.tar"} {
		if err := Save(name, false, stdio.Streams{}, writes(want, nil)); err != nil {
			t.Fatal(err)
		}
	}
	names, _ := filepath.Glob("*.t*")
	for _, name := range names {
		content, _ := os.ReadFile(name)
		for _, source := range []string{name, "-"} {
			if got, err := load(t, source, "", bytes.NewReader(content)); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s as %s: %d of %d bytes: %v", name, source, len(got), len(want), err)
			}
		}
		if _, err := load(t, "-", "", bytes.NewReader(content[:len(content)-2])); (err == nil) != (filepath.Ext(name) == ".tar") {
			t.Errorf("%s without its last bytes: %v", name, err)
		}
	}
}

func TestLoadRefusesBeforeItSends(t *testing.T) {
	t.Chdir(t.TempDir())
	shell(t, `seq 1000 >dump.sql; : >empty; printf 'PK\3\4 and more' >files.zip`)
	for _, test := range []struct{ source, owner, cause string }{
		{"dump.sql", "", "not a tar archive"}, {"empty", "", "not a tar archive"}, {"files.zip", "", "zip file"}, {"absent", "", "no such file"},
		{"dump.sql", "1:1", "only to a directory"}, {".", "postgres", "not UID:GID"},
	} {
		if got, err := load(t, test.source, test.owner, nil); len(got) > 0 || !strings.Contains(fmt.Sprint(err), test.cause) {
			t.Errorf("%s: %v, want %s", test.source, err, test.cause)
		}
	}
}

func TestDirectoryRoundTrip(t *testing.T) {
	t.Chdir(t.TempDir())
	shell(t, tree)
	tarball, err := load(t, "data", "", nil)
	if err := errors.Join(err, Save("copy", false, stdio.Streams{Err: io.Discard}, writes(tarball, nil))); err != nil {
		t.Fatal(err)
	}
	const list = "; find . -printf '%p %m %n %l\\n' | sort; cksum hard; stat -c %Y . db hard"
	if got, want := shell(t, "cd copy"+list), shell(t, "cd data"+list); got != want {
		t.Errorf("the copy has\n%sinstead of\n%s", got, want)
	}
	tarball, err = load(t, "data", "33:34", nil)
	if header, failed := tar.NewReader(bytes.NewReader(tarball)).Next(); errors.Join(err, failed) != nil || header.Uid != 33 || header.Gid != 34 {
		t.Errorf("with an owner: %+v: %v", header, errors.Join(err, failed))
	}
}

func TestSaveLeavesNothingAfterAFailure(t *testing.T) {
	t.Chdir(t.TempDir())
	tarball := []byte(shell(t, tree+"; cat plain.tar"))
	for target, cause := range map[string]string{
		"new.tar": "node is down", "new.tgz": "node is down", "new": "node is down", "plain.tar": "--force", "data": "not an empty directory",
		"new.tar.xz": "cannot be written",
	} {
		if err := Save(target, false, stdio.Streams{}, writes(tarball, errors.New("the node is down"))); !strings.Contains(fmt.Sprint(err), cause) {
			t.Errorf("%s: %v, want %s", target, err, cause)
		}
	}
	if left, _ := filepath.Glob("*"); strings.Join(left, " ") != "data plain.tar" {
		t.Errorf("the failures left %v", left)
	}
}

// The archive of a directory goes to peers of any version, and its fingerprint is stored in claims.
func TestLoadKeepsWhatADirectoryHas(t *testing.T) {
	t.Chdir(t.TempDir())
	shell(t, `umask 022; mkdir -p data/empty; cd data; seq 2000 >table; ln table hard; chmod 6710 table; ln -s /etc link; mkfifo pipe
truncate -s 20000 zeros; echo odd >"$(printf 'caf\351')"; find . -exec touch -h -d @1700000000.75 {} +; ln -s data ../alias`)
	tarball, err := load(t, "alias", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	var got string
	reader := tar.NewReader(bytes.NewReader(tarball))
	for h, err := reader.Next(); err == nil; h, err = reader.Next() {
		got += fmt.Sprintf("%c %q %o %d %d %q%s\n", h.Typeflag, filepath.Clean(h.Name), h.Mode, h.ModTime.UnixMilli(), h.Size, h.Linkname, h.Uname)
	}
	const want = `5 "." 755 1700000000750 0 ""
0 "caf\xe9" 644 1700000000750 4 ""
5 "empty" 755 1700000000750 0 ""
0 "hard" 6710 1700000000750 8893 ""
2 "link" 777 1700000000750 0 "/etc"
6 "pipe" 644 1700000000750 0 ""
1 "table" 0 0 0 "hard"
0 "zeros" 644 1700000000750 20000 ""
`
	if got != want {
		t.Errorf("the archive has\n%sinstead of\n%s", got, want)
	}
	if got, err := Fingerprint(bytes.NewReader(tarball)); got != "a6db87250679868ce8d69cdc6d2153e1865dcaaaa727aa258d0691bd0342d47e" || err != nil {
		t.Errorf("the fingerprint is %s (%v)", got, err)
	}
}
