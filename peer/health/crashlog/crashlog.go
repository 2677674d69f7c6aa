// Package crashlog remembers why a peer's process has ended, over its starts and until one of them has come up for good: whoever speaks for the host
// meanwhile (package vouch) can say so, and so can its own `peer status`.
//
//	begin := Begin(stateDir)   each process, once it is the only one
//	begin.End(err)             when it ends by itself; the runtime writes what it says of a panic
//	begin.Well()               when it has been in good health for a while
//	Read(stateDir)             anybody, at any time
//
// It all stands in one small file in the peer's state directory, which is in memory: a disk that fails is one of the reasons.
package crashlog

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	// Several is how many starts in a row tell that it is no accident.
	Several = 3
	// WellAfter is how long a peer renews its lease before its former ends are forgotten.
	WellAfter = 30 * time.Second
	// longestWords bounds what is told of an end, in bytes.
	longestWords = 400
)

// Report is what is known of the starts since the peer was in good health last.
type Report struct {
	Starts int    `json:"starts"`
	Said   string `json:"said,omitempty"` // its last words; "" if it was killed
	// Disk is the error of the data directory's disk, if that has failed. Package vouch sets it.
	Disk string `json:"disk,omitempty"`
}

// Explains reports whether there is a reason to show for a peer that is down.
func (r Report) Explains() bool { return r.AtEachStart() || r.Said != "" || r.Disk != "" }

// AtEachStart reports whether the peer does not come up.
func (r Report) AtEachStart() bool { return r.Starts >= Several }

// Words are the last ones, for people.
func (r Report) Words() string {
	return cmp.Or(r.Said, "nothing, as a process that is killed (the kernel's log may tell: dmesg)")
}

// Start is that of this process. The zero value remembers nothing.
type Start struct {
	path string
	mu   sync.Mutex // one ends it, another finds it well
}

func path(stateDir string) string { return filepath.Join(stateDir, "starts") }

// Begin counts a start. From now on the file gets what the runtime says when this process panics. With an error, less is remembered.
func Begin(stateDir string) (*Start, error) {
	before := Read(stateDir)
	before.Starts++
	head, err := json.Marshal(before)
	if err != nil {
		return &Start{}, err
	}
	if err := errors.Join(os.MkdirAll(stateDir, 0o711), os.WriteFile(path(stateDir), append(head, '\n'), 0o600)); err != nil {
		return &Start{}, err
	}
	s := &Start{path: path(stateDir)}
	file, err := s.open()
	if err != nil {
		return s, err
	}
	defer file.Close()
	return s, debug.SetCrashOutput(file, debug.CrashOptions{})
}

func (s *Start) open() (*os.File, error) { return os.OpenFile(s.path, os.O_WRONLY|os.O_APPEND, 0) }

// End writes down with which error this process ends. One that ends in order leaves nothing.
func (s *Start) End(reason error) {
	if reason == nil {
		s.Well()
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if file, err := s.open(); err == nil {
		_, _ = file.WriteString(ended + strings.ReplaceAll(reason.Error(), "\n", " ") + "\n") // the log has it, too
		_ = file.Close()
	}
}

// Well forgets all ends. The file stays, because the runtime has it open for the next panic.
func (s *Start) Well() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.path != "" {
		_ = os.WriteFile(s.path, []byte("{}\n"), 0o600) // an uninstall may have removed the directory
	}
}

const ended = "ended: "

// Read is what is known. Where nothing is, the peer was in good health, or never ran since the host was booted.
func Read(stateDir string) (r Report) {
	text, err := os.ReadFile(path(stateDir))
	if err != nil {
		return Report{}
	}
	head, words, _ := bytes.Cut(text, []byte("\n"))
	if json.Unmarshal(head, &r) != nil {
		return Report{}
	}
	for lines := bufio.NewScanner(bytes.NewReader(words)); lines.Scan(); {
		line := lines.Text()
		said, ours := strings.CutPrefix(line, ended)
		if ours || strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") {
			r.Said = strings.ToValidUTF8(said[:min(len(said), longestWords)], "")
			break // what follows are traces
		}
	}
	return r
}

// Printable bounds a report from an untrusted host, and removes the control characters that a terminal would act on.
func (r Report) Printable() Report {
	r.Said = printable(r.Said)
	r.Disk = printable(r.Disk)
	return r
}

func printable(text string) string {
	return strings.Map(func(c rune) rune {
		if !unicode.IsPrint(c) {
			return -1
		}
		return c
	}, strings.ToValidUTF8(text[:min(len(text), longestWords)], ""))
}
