package agent

import "io"

// observedReader passes the size of each read to a function, whose error ends the stream.
type observedReader struct {
	from    io.Reader
	observe func(n int) error
}

func (r observedReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if failed := r.observe(n); failed != nil {
		return 0, failed
	}
	return n, err
}
