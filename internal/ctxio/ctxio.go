// Package ctxio lets a context stop the reading of a stream that does not watch one, such as a file.
package ctxio

import (
	"context"
	"io"
)

// Reader returns a reader that fails with the context's error once that is set. It does not interrupt a read that has begun.
func Reader(ctx context.Context, from io.Reader) io.Reader { return reader{ctx, from} }

type reader struct {
	ctx  context.Context
	from io.Reader
}

// Read implements io.Reader.
func (r reader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.from.Read(p)
}
