package remote

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// https://github.com/basecamp/kamal/issues/588 (IPv6 addresses) and https://github.com/basecamp/kamal/issues/1607 (a port per host).
func TestParseTarget(t *testing.T) {
	for text, want := range map[string]Target{
		"a": {Host: "a"}, "root@web_1.example.com": {"root", "web_1.example.com", ""}, "ssh://anna@a:2222/": {"anna", "a", "2222"},
		"root@2001:db8::1": {"root", "2001:db8::1", ""}, "[2001:db8::1]": {Host: "2001:db8::1"}, "[2001:db8::1]:22": {"", "2001:db8::1", "22"},
		"anna@corp.example@10.0.0.1": {"anna@corp.example", "10.0.0.1", ""}, "fe80::1%eth0": {Host: "fe80::1%eth0"},
	} {
		if got, err := ParseTarget(text); err != nil || got != want {
			t.Errorf("%s is %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "root@", "@a", "a:", "a:0", "a:ssh", "a:70000", "a,b", "a b", "-v", "-l@a", "root:secret@a", "https://a"} {
		if got, err := ParseTarget(text); err == nil {
			t.Errorf("%q is %+v", text, got)
		}
	}
}

// fakeHost makes ssh start a local shell, and returns the host's directory.
func fakeHost(t *testing.T) string {
	t.Helper()
	bin, err := filepath.Abs("../testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("HOSTS", filepath.Dir(dir))
	return dir
}

func open(t *testing.T) (*Shell, string) {
	t.Helper()
	dir := fakeHost(t)
	shell, err := SSH{}.Open(t.Context(), Target{Host: filepath.Base(dir)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(shell.Close)
	return shell, dir
}

func TestShellSeparatesOutputAndErrors(t *testing.T) {
	shell, _ := open(t)
	for _, test := range []struct{ script, out, err string }{
		{`printf "it's \$5\n\nno newline"; echo noise >&2`, "it's $5\n\nno newline", ""},
		{"echo first; echo 'peer: why' >&2; false; echo never", "first\n", "why"},
		{"exit 7", "", "exit status 7"},
		{"case ( in", "", "yntax"},
		{"cat; echo still here", "still here\n", ""},
	} {
		out, err := shell.Run(t.Context(), test.script)
		if out != test.out || (err == nil) != (test.err == "") || err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%s: %q, %v", test.script, out, err)
		}
	}
}

func TestShellNeverExecutesInput(t *testing.T) {
	shell, dir := open(t)
	input := strings.Repeat("\x00\ntouch "+dir+"/executed\n", 20000)
	out, err := shell.Feed(t.Context(), "sha256sum", strings.NewReader(input), int64(len(input)))
	if err != nil || !strings.HasPrefix(out, fmt.Sprintf("%x", sha256.Sum256([]byte(input)))) {
		t.Errorf("the input changed on its way: %q, %v", out, err)
	}
	if _, err := shell.Feed(t.Context(), "exit 1", strings.NewReader(input), int64(len(input))); !errors.As(err, new(*ScriptError)) {
		t.Errorf("a script that does not read: %v", err)
	}
	if _, err := shell.Run(t.Context(), "test ! -e "+dir+"/executed"); err != nil {
		t.Errorf("unread input was executed: %v", err)
	}
	if _, err := shell.Feed(t.Context(), "cat", strings.NewReader("short"), 100); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a file that has shrunk: %v", err)
	}
	if _, err := shell.Run(t.Context(), "true"); !errors.Is(err, ErrConnection) {
		t.Errorf("after the connection has ended: %v", err)
	}
}

// https://github.com/psviderski/uncloud/issues/104: a user whose sudo asks for a password.
func TestSudoPassword(t *testing.T) {
	const password = ` '"$(echo) \ ; exit`
	for name, test := range map[string]struct {
		typed     []string
		remembers bool
		err       string
	}{
		"correct":          {typed: []string{password}},
		"cached by sudo":   {typed: []string{password}, remembers: true},
		"after a typo":     {typed: []string{"wrong", password}},
		"three wrong ones": {typed: []string{"a", "b", "c"}, err: "incorrect password"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := fakeHost(t)
			err := os.WriteFile(filepath.Join(dir, "password"), []byte(password), 0o600)
			if test.remembers && err == nil {
				err = os.WriteFile(filepath.Join(dir, "remembers"), nil, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
			ssh := SSH{Password: func(_ Target, attempt int) (string, error) { return test.typed[attempt-1], nil }}
			shell, err := ssh.Open(t.Context(), Target{User: "anna", Host: filepath.Base(dir)})
			if test.err != "" || err != nil {
				if test.err == "" || !strings.Contains(fmt.Sprint(err), test.err) {
					t.Fatal(err)
				}
				return
			}
			defer shell.Close()
			if id, err := shell.Run(t.Context(), "id -u"); err != nil || id != "0\n" || !shell.Sudo {
				t.Errorf("the user is %q, %v", id, err)
			}
		})
	}
}
