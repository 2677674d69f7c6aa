package logarchive

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/internal/logapi"
)

type failer interface {
	Helper()
	Fatalf(string, ...any)
}

func check(t failer, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// node is an archive with handwritten log files.
type node struct {
	*Archive
	t failer
}

func newNode(t failer, dir string) *node {
	config := Config{Dir: filepath.Join(dir, "archive"), Live: filepath.Join(dir, "pods"), MaxFiles: 5, Log: slog.New(slog.DiscardHandler)}
	return &node{Open(config), t}
}

func (n *node) restart() { n.Archive = Open(n.Config) }

// start starts the container "main" of the pod NAMESPACE_NAME_UID, and returns its log's path.
func (n *node) start(pod string, attempt int) string {
	parts := strings.Split(pod, "_")
	n.Track(pod, Pod{Namespace: parts[0], NamespaceUID: "uid-of-" + parts[0], Name: parts[1], UID: parts[2]})
	n.Start(pod, "main", attempt)
	check(n.t, os.MkdirAll(filepath.Join(n.Live, pod, "main"), 0o755))
	return filepath.Join(n.Live, pod, "main", fmt.Sprint(attempt, ".log"))
}

func (n *node) deletePod(pod string) {
	n.Retire(pod)
	check(n.t, os.RemoveAll(filepath.Join(n.Live, pod)))
}

// origin is before all entries of the tests, and so recent that nothing expires.
var origin = time.Now().Add(-time.Hour).Truncate(time.Second).UTC()

func second(n int) time.Time { return origin.Add(time.Duration(n) * time.Second) }

// entries turns "SECOND STREAM TAG TEXT" into the CRI format.
func entries(list ...string) string {
	var out strings.Builder
	for _, e := range list {
		var n int
		number, rest, _ := strings.Cut(e, " ")
		_, _ = fmt.Sscan(number, &n)
		out.WriteString(second(n).Format(time.RFC3339Nano) + " " + rest + "\n")
	}
	return out.String()
}

func (n *node) append(path, content string) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	check(n.t, err)
	defer f.Close()
	_, err = f.WriteString(content)
	check(n.t, err)
}

// response is what a client has received.
type response struct {
	lines   []*logapi.Line
	gaps    []*logapi.Gap
	exits   []*logapi.Exit
	summary logapi.Summary
	trailer logapi.Trailer
	cursor  logapi.Cursor
}

func (r *response) take(record *logapi.Record) error {
	r.cursor.Advance(record)
	switch {
	case record.Line != nil:
		r.lines = append(r.lines, record.Line)
	case record.Gap != nil:
		r.gaps = append(r.gaps, record.Gap)
	case record.Exit != nil:
		r.exits = append(r.exits, record.Exit)
	case record.Summary != nil:
		r.summary = *record.Summary
	case record.Trailer != nil:
		r.trailer = *record.Trailer
	}
	return nil
}

func (r *response) texts() (texts []string) {
	for _, l := range r.lines {
		texts = append(texts, l.Text)
	}
	return texts
}

// query returns a follower too if the query has Follow.
func (n *node) query(q logapi.Query) (*response, *follower) {
	n.t.Helper()
	if q.Scope == nil {
		q.Scope = &logapi.Scope{All: true}
	}
	r := new(response)
	f, err := n.begin(context.Background(), &q, r.take)
	check(n.t, err)
	return r, f
}

func (n *node) poll(f *follower) {
	n.t.Helper()
	_, err := f.poll(context.Background())
	check(n.t, err)
}

// want checks the lines of a query, and that it reports nothing as missing.
func (n *node) want(q logapi.Query, lines ...string) *response {
	n.t.Helper()
	r, _ := n.query(q)
	if !slices.Equal(r.texts(), lines) || len(r.gaps) > 0 || r.trailer.State != logapi.Complete {
		n.t.Fatalf("query %+v: lines %.60q, gaps %+v, trailer %+v; want %.60q", q, r.texts(), r.gaps, r.trailer, lines)
	}
	return r
}

// liveAndArchived runs a check on live files, on their links, on the compressed files, and after a restart.
func (n *node) liveAndArchived(pod string, test func()) {
	test()
	n.deletePod(pod)
	test()
	n.Maintain(context.Background())
	test()
	n.restart()
	test()
}

func (n *node) files(t *testing.T, pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(n.Dir, "*", pattern))
	check(t, err)
	return paths
}
