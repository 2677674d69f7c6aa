package protocol

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestRefusalNamesPeersAndBothWaysForward(t *testing.T) {
	peers := Peers{"c": 7, "b": 8, "a": 7, "d": 9, "e": 10}
	want := "a, c run 0.7, and 0.9 runs only beside 0.8. Upgrade to 0.8 first. Or stop all peers, install 0.9, and reboot the hosts. " +
		"Nothing was changed"
	if got := fmt.Sprint(peers.RefuseBeside(9)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if err := (Peers{"last": Oldest, "this": Current, "next": Current + 1}).RefuseOld(); err != nil {
		t.Error(err)
	}
	if err := (Peers{"silent": 0}).RefuseOld(); err == nil || !strings.HasPrefix(err.Error(), "silent runs 0.6 or earlier") {
		t.Errorf("a peer without a level: %v", err)
	}
}

func TestLevelOfAVersion(t *testing.T) {
	for version, want := range map[string]Level{"5825ebf": 0, "5825ebf0-dirty": 0, "2b76a7d": 0, "e87ba6d2": V07, "dev": V07} {
		if got := Of(0, version); got != want {
			t.Errorf("%s: got %d, want %d", version, got, want)
		}
	}
	if got := Of(Current, "5825ebf"); got != Current {
		t.Errorf("an announced level was overruled: %s", got)
	}
}

// marker begins the comment of code that exists only for the peers or clients of one release.
var marker = regexp.MustCompile(`(?m)(?://|#) For 0\.(\d+):`)

// TestNoCodeServesARefusedRelease fails once a release is refused, until the code that is marked for it has been deleted.
func TestNoCodeServesARefusedRelease(t *testing.T) {
	root := os.DirFS("../../..")
	var sources int
	err := fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", ".tools", "bin", "dist", "node_modules"}, entry.Name()):
			return fs.SkipDir
		case entry.IsDir() || !slices.Contains([]string{".go", ".ts", ".tsx", ".sh"}, filepath.Ext(path)):
			return nil
		}
		sources++
		text, err := fs.ReadFile(root, path)
		for _, found := range marker.FindAllSubmatch(text, -1) {
			if level, _ := strconv.Atoi(string(found[1])); Level(level) < Oldest {
				t.Errorf("%s: 0.%d is refused, so delete the code that is marked for it", path, level)
			}
		}
		return err
	})
	if err != nil || sources < 1000 {
		t.Fatalf("read %d source files: %v", sources, err)
	}
}
