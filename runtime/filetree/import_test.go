package filetree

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
	"testing/iotest"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/usernstest"
)

// scripted returns a new directory in which a shell script has run.
func scripted(t *testing.T, script string) string {
	t.Helper()
	command := exec.Command("sh", "-ec", script)
	command.Dir = t.TempDir()
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return command.Dir
}

func importArchive(dir string, options ImportOptions, tarball io.Reader) error {
	var stream bytes.Buffer
	_ = SendArchive(&stream, options, tarball) // Import must notice
	_, err := Import(dir, &stream)
	return err
}

// contents lists the files of a tree with their text.
func contents(t *testing.T, dir string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", `cd "$0"; find . -mindepth 1 | sort; find . -type f | sort | xargs -r cat`, dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return strings.Join(strings.Fields(string(out)), " ")
}

const database = `mkdir -p db/empty "$(printf 'caf\351')"; head -c 1500000 /dev/urandom >db/table; ln db/table hard; ln -s db/table link; mkfifo pipe
truncate -s 9M sparse; echo end >>sparse; truncate -s 20M sparse; touch "$(printf '%0200d' 1)" tool; chown -hR 999:4000000 .
chmod 4711 tool; chmod 500 db; chmod 2770 .; touch -d 2001-02-03 db .`

func TestImportInUnprivilegedContainerIsRefused(t *testing.T) {
	if !usernstest.Enter(t) {
		return
	}
	var tarball bytes.Buffer
	if err := Export(scripted(t, "echo new >new"), &tarball); err != nil {
		t.Fatal(err)
	}
	target := scripted(t, "echo old >old")
	err := importArchive(target, ImportOptions{Replace: true}, &tarball)
	if err == nil || !strings.Contains(err.Error(), "this host is an unprivileged container") || contents(t, target) != "./old old" {
		t.Errorf("%v, and the volume has %s", err, contents(t, target))
	}
}

func TestImportOfAnExportIsTheSameTree(t *testing.T) {
	source := scripted(t, database)
	if err := unix.Setxattr(filepath.Join(source, "db"), "user.binary", []byte{0, 0xff}, 0); err != nil {
		t.Fatal(err)
	}
	want, err := Digest(source)
	var ours bytes.Buffer
	if err := errors.Join(err, Export(source, &ours)); err != nil {
		t.Fatal(err)
	}
	gnu, err := exec.Command("tar", "--xattrs", "--sparse", "-C", source, "-cf", "-", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	for writer, tarball := range map[string][]byte{"Export": ours.Bytes(), "GNU tar": gnu} {
		target := scripted(t, "mkdir db; echo old >db/old")
		if err := importArchive(target, ImportOptions{Replace: true}, bytes.NewReader(tarball)); err != nil {
			t.Fatalf("%s: %v", writer, err)
		}
		got, err := Digest(target)
		if summary, _ := Summarize(target); err != nil || got != want || summary.Bytes > 2<<20 {
			t.Errorf("%s: the same tree: %t, in %d bytes: %v", writer, got == want, summary.Bytes, err)
		}
	}
	compare := exec.Command("tar", "-C", source, "-df", "-")
	compare.Stdin = &ours
	if out, err := compare.CombinedOutput(); err != nil {
		t.Errorf("GNU tar finds differences: %v: %s", err, out)
	}
}

// A Docker volume's archive may itself have only a directory named data.
func TestImportAndExportOfComposeVolumes(t *testing.T) {
	source := scripted(t, "mkdir data; echo rows >data/table")
	volume := scripted(t, "mkdir data; echo old >data/old")
	var tarball, exported bytes.Buffer
	if err := Export(source, &tarball); err != nil {
		t.Fatal(err)
	}
	want := bytes.Clone(tarball.Bytes())
	if err := errors.Join(importArchive(volume, ImportOptions{Replace: true, Data: true}, &tarball), ExportData(volume, &exported)); err != nil {
		t.Fatal(err)
	}
	if rows, err := os.ReadFile(filepath.Join(volume, "data/data/table")); string(rows) != "rows\n" {
		t.Errorf("the service sees %q, %v", rows, err)
	}
	if !bytes.Equal(exported.Bytes(), want) {
		t.Error("the export differs from the imported archive")
	}
	if err := ExportData(scripted(t, "ln -s /etc data"), io.Discard); err == nil {
		t.Error("the export has followed a link")
	}
}

func TestImportThatFailsChangesNothing(t *testing.T) {
	pack := func(script string) []byte {
		out, err := exec.Command("tar", "-C", scripted(t, script), "-cf", "-", ".").Output()
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	good := pack("echo new >new")
	var marked bytes.Buffer
	writer := tar.NewWriter(&marked)
	header := &tar.Header{Typeflag: tar.TypeDir, Name: "renamed-later", PAXRecords: map[string]string{attributeRecord + workMark: "1"}}
	if err := errors.Join(writer.WriteHeader(header), writer.Close()); err != nil {
		t.Fatal(err)
	}
	for cause, tarball := range map[string]io.Reader{
		"pass --replace":           bytes.NewReader(good),
		"before tar's end marker":  bytes.NewReader(good[:1536]),
		"the input was cut off":    io.MultiReader(bytes.NewReader(good), iotest.ErrReader(errors.New("wrong checksum"))),
		"leads outside the volume": bytes.NewReader(pack("ln -s /etc link")),
		"which is reserved":        bytes.NewReader(pack("mkdir -p " + staged)),
		workMark + " is reserved":  &marked,
	} {
		dir := scripted(t, "echo old >old")
		err := importArchive(dir, ImportOptions{Replace: cause != "pass --replace"}, tarball)
		if got := contents(t, dir); !strings.Contains(fmt.Sprint(err), cause) || got != "./old old" {
			t.Errorf("%v, want %s; the volume has %s", err, cause, got)
		}
	}
}

func TestImportKeepsSpaceFree(t *testing.T) {
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=40m"); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Unmount(disk, unix.MNT_DETACH) }()
	dir := filepath.Join(disk, "volume")
	var tarball bytes.Buffer
	if err := errors.Join(os.Mkdir(dir, 0o777), Export(scripted(t, "yes | head -c 40000000 >large"), &tarball)); err != nil {
		t.Fatal(err)
	}
	err := importArchive(dir, ImportOptions{}, bytes.NewReader(tarball.Bytes()))
	if !strings.Contains(fmt.Sprint(err), "the last 4 MiB") || contents(t, dir) != "" {
		t.Errorf("into a directory of a disk: %v", err)
	}
	if err := errors.Join(os.Remove(dir), importArchive(disk, ImportOptions{}, &tarball)); err != nil {
		t.Errorf("into a file system of its own: %v", err)
	}
}

var phases = strings.NewReplacer("$staging", staging, "$staged", staged, "$moving", moving, "$work", workDir)

// A pod can create any name in its volume, with any owner, mode and user attribute.
func TestSettleLeavesAPodsFilesAlone(t *testing.T) {
	var tarball bytes.Buffer
	if err := Export(scripted(t, "echo new >new"), &tarball); err != nil {
		t.Fatal(err)
	}
	for _, script := range []string{
		"mkdir -p $staging; echo own >$staging/a", "mkdir -p $staged", "mkdir -p $moving; echo own >$moving/a", "echo own >$work", "ln -s . $work",
	} {
		dir := scripted(t, "echo old >a; mkdir staged; "+phases.Replace(script))
		if err := unix.Setxattr(filepath.Join(dir, workDir), "user.shoal.import", []byte("1"), 0); err != nil {
			t.Fatal(err)
		}
		want := contents(t, dir)
		if err := errors.Join(Settle(dir), Export(dir, io.Discard)); err != nil || contents(t, dir) != want {
			t.Errorf("%s: %v; the volume had %s, and has %s", script, err, want, contents(t, dir))
		}
		for cause, replace := range map[string]bool{"pass --replace": false, "rename or delete": true} {
			err := importArchive(dir, ImportOptions{Replace: replace}, bytes.NewReader(tarball.Bytes()))
			if !strings.Contains(fmt.Sprint(err), cause) || contents(t, dir) != want {
				t.Errorf("%s: the import says %v, want %s; the volume has %s", script, err, cause, contents(t, dir))
			}
		}
	}
}

func TestSettleLeavesTheOldFilesOrTheNew(t *testing.T) {
	const complete = "./a ./b new new"
	for script, want := range map[string]string{
		"echo old >a; mkdir $staging; echo ne >$staging/a":                                  "./a old",
		"echo old >a; echo old >c; mkdir $staged; echo new >$staged/a; echo new >$staged/b": complete,
		"mkdir $staged; echo new >$staged/a; echo new >$staged/b":                           complete,
		"mkdir $moving; echo new >a; echo new >$moving/b":                                   complete,
		"mkdir $moving; echo new >a; echo new >b":                                           complete,
		"echo new >a; echo new >b":                                                          complete,
		"echo old >a; ln -s .. $staged; mkdir $staging; ln -s ../.. $staging/up":            "./a old",
	} {
		dir := scripted(t, "mkdir "+workDir+"; "+phases.Replace(script))
		if err := unix.Setxattr(filepath.Join(dir, workDir), workMark, []byte("1"), 0); err != nil {
			t.Fatal(err)
		}
		if err := Settle(dir); err != nil || contents(t, dir) != want {
			t.Errorf("%s: %v; the volume has %s", script, err, contents(t, dir))
		}
	}
}
