package logarchive

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"shoal/internal/logapi"
	"shoal/internal/rules/composepod"
)

// An access log is kept like the logs of a pod, with two differences. The archive itself writes the live file, in the pod's directory of the
// archive. And it seals that file, which makes it a segment, so early that a namespace has few bytes outside of the archive's limits.

const (
	// accessPrefix begins the names of their directories. Unlike those of pods, they have no underscores.
	accessPrefix = "access."
	// maxLiveAccess bounds the live files of one namespace after Maintain, and each live file at any time.
	maxLiveAccess = 8 << 20
	// A live file is sealed when its first line is as old as the retention, within these bounds.
	minSealAge = 10 * time.Minute
	maxSealAge = 24 * time.Hour
	// notePrefix begins a line that counts dropped requests: "# SINCE REASON", with the time in Unix nanoseconds. Queries report it as a gap.
	notePrefix = "# "
)

// Route is the owner of an access log.
type Route struct {
	Namespace, NamespaceUID string
	// Kind is one of logapi.RouteKinds. Service is the Compose service, or empty.
	Kind, Name, Service string
}

// describe gives a route the same UID on all nodes and when it is re-created, but another in a re-created namespace.
func (r Route) describe() Pod {
	target := logapi.Target{Kind: r.Kind, Name: r.Name}
	hash := sha256.Sum256(fmt.Appendf(nil, "%q", r))
	meta := Pod{
		Namespace: r.Namespace, NamespaceUID: r.NamespaceUID, Name: target.String(), UID: fmt.Sprintf("%x", hash[:16]),
		Owners: []logapi.Target{target},
	}
	if r.Service != "" {
		meta.Labels = map[string]string{composepod.ServiceLabel: r.Service}
	}
	return meta
}

func (p *pod) isAccess() bool { return strings.HasPrefix(p.dir, accessPrefix) }

// liveDir has the directories of a pod's containers.
func (a *Archive) liveDir(p *pod) string {
	if p.isAccess() {
		return filepath.Join(a.Dir, p.dir)
	}
	return filepath.Join(a.Live, p.dir)
}

// unwritten counts the requests that could not be written since the last successful write.
type unwritten struct {
	count int
	since time.Time
	cause error
}

func (u *unwritten) reason() string {
	if pathError, ok := errors.AsType[*fs.PathError](u.cause); ok { // the node's paths are not for a namespace's users
		return fmt.Sprintf("requests not logged: %d, because the node could not write them: %v", u.count, pathError.Err)
	}
	return fmt.Sprintf("requests not logged: %d, because the node could not write them", u.count)
}

// parseNote reports whether the text of an access log's entry is a note.
func parseNote(text []byte) (since int64, reason string, ok bool) {
	rest, ok := bytes.CutPrefix(text, []byte(notePrefix))
	if !ok {
		return 0, "", false
	}
	number, reason, _ := strings.Cut(string(rest), " ")
	since, _ = strconv.ParseInt(number, 10, 64) // 0 is unknown
	return since, reason, true
}

// requestsIn counts the requests of some entries, including those that their notes count.
func requestsIn(entries []byte) (requests int) {
	for line := range bytes.Lines(entries) {
		count := 1
		if e, ok := split(line); ok {
			if _, reason, ok := parseNote(e.text); ok {
				_, _ = fmt.Sscanf(reason, "requests not logged: %d", &count) // any other note counts as one
			}
		}
		requests += count
	}
	return requests
}

// AppendAccess adds whole entries in the CRI format to a route's access log. failed says that the gateway itself failed those requests.
// Entries that cannot be written are counted, and queries report them as missing.
func (a *Archive) AppendAccess(route Route, failed bool, entries []byte) {
	a.writing.Lock()
	defer a.writing.Unlock()
	r, err := a.openAccess(route, failed)
	if r == nil {
		return
	}
	if err == nil {
		err = a.noteUnwritten(r)
	}
	var size int64
	if err == nil {
		entries, size, err = appendEntries(a.livePath(r, 0), entries)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err == nil {
		if size >= maxLiveAccess {
			a.seal(r)
		}
		return
	}
	if r.unwritten.count == 0 {
		a.Log.Warn("cannot write an access log", "route", route.Namespace+"/"+r.pod.Name, "error", err)
		r.unwritten.since = time.Now()
	}
	r.unwritten.count += requestsIn(entries)
	r.unwritten.cause = err
	if errors.Is(err, fs.ErrNotExist) {
		r.pod.saved = false // somebody has deleted the archive
	}
}

// noteUnwritten moves the count of unwritten requests into the log. The caller holds only Archive.writing.
func (a *Archive) noteUnwritten(r *run) error {
	if r.unwritten.count == 0 {
		return nil
	}
	now := time.Now().UTC().Format(time.RFC3339Nano)
	note := fmt.Appendf(nil, "%s stderr F %s%d %s\n", now, notePrefix, r.unwritten.since.UnixNano(), r.unwritten.reason())
	if _, _, err := appendEntries(a.livePath(r, 0), note); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	r.unwritten = unwritten{}
	return nil
}

// openAccess creates the run and its directory. The run is nil if the archive is dropped.
func (a *Archive) openAccess(route Route, failed bool) (*run, error) {
	meta, container := route.describe(), logapi.Requests
	if failed {
		container = logapi.Errors
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.dropped {
		return nil, nil
	}
	p := a.pod(accessPrefix + meta.UID)
	if !p.described || p.Discarded {
		p.Pod = meta
		p.described = true
		p.saved = false
		a.version++
	}
	r := p.run(container, 0)
	if !r.live {
		r.live = true
		a.changed(r)
	}
	return r, a.createLiveDir(r)
}

// createLiveDir needs the lock.
func (a *Archive) createLiveDir(r *run) error {
	if err := a.savePod(r.pod); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Dir(a.livePath(r, 0)), 0o700); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// appendEntries returns the entries that it has not written, and the file's size. A write that fails leaves no part of an entry.
func appendEntries(path string, entries []byte) (rest []byte, size int64, err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return entries, 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return entries, 0, err
	}
	n, err := f.Write(entries)
	if err != nil {
		n = bytes.LastIndexByte(entries[:n], '\n') + 1
		_ = f.Truncate(info.Size() + int64(n)) // or queries report the damage
	}
	return entries[n:], info.Size() + int64(n), err
}

// seal moves the live file into the archive. It rotates the file first, so that not even a crash leaves a segment that is written again. The
// caller holds both locks.
func (a *Archive) seal(r *run) {
	err := a.link(r, false) // what an earlier failure has left
	if err == nil {
		err = os.Rename(a.livePath(r, 0), a.livePath(r, 1))
	}
	if err == nil {
		err = a.link(r, false)
	}
	if err == nil {
		err = os.Remove(a.livePath(r, 1))
	}
	if err != nil && !a.dropped {
		a.Log.Warn("cannot archive an access log", "route", r.pod.Namespace+"/"+r.pod.Name, "error", err)
	}
	r.retired = time.Now()
	a.changed(r)
}

// sealAccess seals the files that are old, or larger than their share of the namespace's bytes. It ends the runs of which nothing is left.
func (a *Archive) sealAccess(now time.Time, retention time.Duration) {
	a.writing.Lock()
	defer a.writing.Unlock()
	runsOf := map[string]int64{}
	runs := a.runs(func(r *run) bool { return r.live && r.pod.isAccess() })
	for _, r := range runs {
		runsOf[r.pod.Namespace]++
	}
	oldest := now.Add(-min(max(retention, minSealAge), maxSealAge)).UnixNano()
	for _, r := range runs {
		if r.unwritten.count > 0 { // on error, queries go on reporting the count
			a.mu.Lock()
			_ = a.createLiveDir(r)
			a.mu.Unlock()
			_ = a.noteUnwritten(r)
		}
		live, err := inspect(a.livePath(r, 0))
		a.mu.Lock()
		switch {
		case errors.Is(err, fs.ErrNotExist) && len(r.segments) == 0 && r.unwritten.count == 0:
			a.retire(r)
		case err == nil && (live.first < oldest || max(live.size, diskBlock) > maxLiveAccess/runsOf[r.pod.Namespace]):
			a.seal(r)
		}
		a.mu.Unlock()
	}
}

// takeNote reports whether an entry is a note, and adds its gap.
func (r *reader) takeNote(e entry) bool {
	since, reason, ok := parseNote(e.text)
	if ok {
		at, _ := e.time() // 0 is unknown
		r.addGap(since, at, reason)
	}
	return ok
}
