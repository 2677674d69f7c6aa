package browser

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

func TestLinkIsPassedInAFileThatTheBrowserCanRead(t *testing.T) {
	const link = "http://127.0.0.1:7480/ui/#link=secret"
	home, temporary, bin := t.TempDir(), t.TempDir(), t.TempDir()
	missing := filepath.Join(bin, "missing")
	arguments := filepath.Join(bin, "xdg-open.arguments")
	script := "#!/bin/sh\nprintf %s \"$*\" >\"$0.new\" && mv \"$0.new\" \"$0.arguments\"\n"
	if err := os.WriteFile(filepath.Join(bin, "xdg-open"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("TMPDIR", temporary)
	for name, c := range map[string]struct{ snapdDir, home, want string }{
		"with snapd":               {bin, home, home},
		"without snapd":            {missing, home, temporary},
		"without a home directory": {bin, missing, temporary},
	} {
		t.Setenv("HOME", c.home)
		remove, err := open(link, c.snapdDir)
		if err != nil {
			t.Fatal(err)
		}
		var path string
		polling.Soon(t, "xdg-open runs", func(context.Context) error {
			text, err := os.ReadFile(arguments)
			path = string(text)
			return err
		})
		if filepath.Dir(path) != c.want || strings.HasPrefix(filepath.Base(path), ".") || strings.Contains(path, "secret") {
			t.Errorf("%s: xdg-open got %q, want a visible file in %s", name, path, c.want)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: the file is %v, %v", name, info, err)
		}
		if page, err := os.ReadFile(path); !strings.Contains(string(page), `"0;url=`+link+`"`) {
			t.Errorf("%s: the page is %q, %v", name, page, err)
		}
		remove()
		if err := os.Remove(arguments); err != nil {
			t.Fatal(err)
		}
	}

	t.Setenv("PATH", missing)
	if _, err := open(link, missing); err == nil || !strings.Contains(err.Error(), "xdg-open") {
		t.Errorf("without xdg-open: %v", err)
	}
	for _, dir := range []string{home, temporary} {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("left in %s: %v, %v", dir, left, err)
		}
	}
}
