package kernelfile

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReadGivesTheWholeFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for i, size := range []int{5 * pageSize, 0, 1, pageSize, pageSize + 1} {
		want := bytes.Repeat([]byte{byte('a' + i)}, size)
		if err := os.WriteFile(path, want, 0o600); err != nil {
			t.Fatal(err)
		}
		var got []byte
		err := Read(path, func(content []byte) error {
			got = bytes.Clone(content)
			return nil
		})
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("a file of %d bytes: got %d, %v", size, len(got), err)
		}
	}
}

func TestReadErrors(t *testing.T) {
	refused := errors.New("refused")
	dir := t.TempDir()
	for path, want := range map[string]error{filepath.Join(dir, "missing"): fs.ErrNotExist, dir: unix.EISDIR, "/proc/self/stat": refused} {
		if err := Read(path, func([]byte) error { return refused }); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", path, err, want)
		}
	}
}
