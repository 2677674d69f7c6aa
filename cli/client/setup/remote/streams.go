package remote

import (
	"io"
	"strings"
)

// lineWriter calls each for every line that is not blank, and keeps the last.
type lineWriter struct {
	each    func(line string)
	pending string
	last    string
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.pending += string(p)
	for {
		line, rest, complete := strings.Cut(w.pending, "\n")
		if !complete {
			return len(p), nil
		}
		if w.pending, line = rest, strings.TrimSpace(line); line != "" {
			w.last = line
			w.each(line)
		}
	}
}

func (w *lineWriter) flush() { _, _ = w.Write([]byte("\n")) }

// lastLines joins the last n lines of a text that are not blank.
func lastLines(text string, n int) string {
	lines := strings.FieldsFunc(strings.TrimSpace(text), func(r rune) bool { return r == '\n' || r == '\r' })
	return strings.Join(lines[max(0, len(lines)-n):], "; ")
}

// trackedReader keeps a read error, which io.Copy does not tell from a write error.
type trackedReader struct {
	io.Reader
	err error
}

func (r *trackedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// exactReader fails if its source is shorter than the limit, because the host would wait for the rest forever.
type exactReader struct{ limited io.LimitedReader }

func (r *exactReader) Read(p []byte) (int, error) {
	n, err := r.limited.Read(p)
	if err == io.EOF && r.limited.N > 0 {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
