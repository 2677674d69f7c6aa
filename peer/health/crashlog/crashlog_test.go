package crashlog

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// crashing is set for a process of this test binary that begins in that directory and panics.
const crashing = "SHOAL_TEST_CRASHES_IN"

func TestMain(m *testing.M) {
	if dir := os.Getenv(crashing); dir != "" {
		if _, err := Begin(dir); err != nil {
			fmt.Println(err)
			os.Exit(0)
		}
		panic("the sky falls")
	}
	os.Exit(m.Run())
}

// TestLastWords: errors, panics and silent ends are counted, the last words stay until there are others, and a peer that is well has none.
func TestLastWords(t *testing.T) {
	dir := t.TempDir()
	want := func(starts int, said string) {
		t.Helper()
		if got := Read(dir); got.Starts != starts || got.Said != said || got.AtEachStart() != (starts >= Several) {
			t.Errorf("%+v, want %d starts and %q", got, starts, said)
		}
	}
	begin := func() *Start {
		t.Helper()
		s, err := Begin(dir)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	want(0, "")
	begin().End(errors.New("the disk is full:\nmake room"))
	want(1, "the disk is full: make room")
	crash := exec.Command(os.Args[0])
	crash.Env = append(os.Environ(), crashing+"="+dir)
	if out, err := crash.CombinedOutput(); err == nil {
		t.Fatalf("the process has ended in order: %s", out)
	}
	want(2, "panic: the sky falls")
	begin() // and is killed
	want(3, "panic: the sky falls")
	begin().End(errors.New(strings.Repeat("x", 2*longestWords)))
	want(4, strings.Repeat("x", longestWords))
	begin().End(nil)
	want(0, "")
	well := begin()
	well.Well()
	well.End(errors.New("its first"))
	want(0, "its first")
	begin()
	want(1, "its first")
	(&Start{}).End(errors.New("nowhere"))
	if err := os.WriteFile(path(dir), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	want(0, "")
}
