// Package crashlog records why a peer's process has exited, across restarts, until the peer is healthy again. Package vouch reports the
// record on the host's behalf, and the host's own `peer status` shows it.
//
//	begin := Begin(stateDir)   in each process, once it is the only one
//	begin.End(err)             when the process exits by itself; the runtime writes the output of a panic
//	begin.Well()               when the process has been healthy for a while
//	Read(stateDir)             from any process, at any time
//
// The record is one small file in the peer's state directory, which is in memory, because a failed disk is one of the causes.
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
	// Several is the number of consecutive starts that makes a crash loop.
	Several = 3
	// WellAfter is how long a peer must renew its lease before its earlier exits are forgotten.
	WellAfter = 30 * time.Second
	// longestWords bounds the message of an exit, in bytes.
	longestWords = 400
)

// Report describes the starts since the peer was last healthy.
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

// Words returns the message of the last exit, for users.
func (r Report) Words() string {
	return cmp.Or(r.Said, "nothing, as a process that is killed (the kernel's log may tell: dmesg)")
}

// Start is the record of this process's start. The zero value records nothing.
type Start struct {
	path string
	mu   sync.Mutex // End and Well may be called concurrently
}

func path(stateDir string) string { return filepath.Join(stateDir, "starts") }

// Begin counts a start, and directs the runtime's panic output to the file. After an error, the record may be incomplete.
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

// End records the error with which this process exits. A clean exit leaves no record.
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

// Well forgets all exits. The file stays, because the runtime has it open for the next panic.
func (s *Start) Well() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.path != "" {
		_ = os.WriteFile(s.path, []byte("{}\n"), 0o600) // an uninstall may have removed the directory
	}
}

const ended = "ended: "

// Read returns the recorded report. It is empty if the peer was healthy, or has not run since the host booted.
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
			break // stack traces follow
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
