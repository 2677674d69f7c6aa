package target

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A former leader may still write a file that its successor writes too.
func TestTwoWritersOfOneNameDoNotMix(t *testing.T) {
	place := dir(t.TempDir())
	holds := func(want string) {
		t.Helper()
		if got, err := os.ReadFile(filepath.Join(string(place), "blob")); string(got) != want {
			t.Errorf("the file holds %q, want %q: %v", got, want, err)
		}
	}
	_, err := place.Put(t.Context(), "blob", 0, func(slow io.Writer) error {
		_, overtaken := place.Put(t.Context(), "blob", 0, func(fast io.Writer) error {
			_, err := io.WriteString(fast, "the fast writer")
			return err
		})
		_, err := io.WriteString(slow, "slow")
		holds("the fast writer")
		return errors.Join(overtaken, err)
	})
	if err != nil {
		t.Error(err)
	}
	holds("slow")
}

func TestUnfinishedFilesAreHiddenAndTidied(t *testing.T) {
	backup := NameFor("0123456789abcdef", time.Now())
	abandoned := errors.New("abandoned")
	for _, name := range []string{backup, ManifestName(backup, "complete"), BlobPrefix + "x"} {
		place := dir(t.TempDir())
		_, err := place.Put(t.Context(), name, 0, func(io.Writer) error {
			if files, err := place.Files(t.Context(), ""); len(files) > 0 || err != nil {
				t.Errorf("%s is listed as %v: %v", name, files, err)
			}
			for removed, age := range []time.Duration{time.Hour, -time.Hour} {
				untidy := place.Tidy(t.Context(), time.Now().Add(-age))
				if left, err := os.ReadDir(string(place)); len(left) != 1-removed || errors.Join(untidy, err) != nil {
					t.Errorf("%s: after removing files older than %s, %v are left: %v", name, age, left, errors.Join(untidy, err))
				}
			}
			return abandoned
		})
		if !errors.Is(err, abandoned) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
