package replicas

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"

	"shoal/peer/registry/blobs"
	"shoal/peer/wire/imageapi"
)

// reader reads a blob from the hosts that have it. If a host fails, it continues at the same offset with the next one.
type reader struct {
	set  *Set
	ctx  context.Context
	blob imageapi.Blob

	sources []string // not tried yet
	tried   []string
	search  bool // whether to look for more sources when these have failed
	// unverified lets the source skip the digest check of its replica.
	unverified bool

	offset  int64
	current io.ReadCloser
	failed  error
}

// Open returns the content of a blob. A read from the start to the end is verified, and gives blobs.ErrDigest instead of the last bytes
// of a corrupt blob. Open's own error is ErrMissing.
func (s *Set) Open(ctx context.Context, blob imageapi.Blob) (io.ReadSeekCloser, error) {
	found, _ := s.Find(ctx, []imageapi.Blob{blob}, Query{Everywhere: true})
	if len(found[blob].Sources) == 0 {
		return nil, fmt.Errorf("%s: %w", blob.Digest, ErrMissing)
	}
	r := &reader{set: s, ctx: ctx, blob: blob, sources: found[blob].Sources, search: true}
	return &verified{reader: r, content: blobs.Verify(r, blob, nil)}, nil
}

// ReadAll returns a small blob. A corrupt replica deletes itself when it is read, so the next attempt gets another one.
func (s *Set) ReadAll(ctx context.Context, blob imageapi.Blob) (data []byte, err error) {
	for range Wanted + 1 {
		var content io.ReadCloser
		if content, err = s.Open(ctx, blob); err != nil {
			return nil, err
		}
		data, err = io.ReadAll(content)
		if err = errors.Join(err, content.Close()); !errors.Is(err, blobs.ErrDigest) {
			break
		}
	}
	return data, err
}

// Read implements io.Reader.
func (r *reader) Read(p []byte) (int, error) {
	for r.offset < r.blob.Size {
		if r.current == nil {
			if err := r.openNext(); err != nil {
				return 0, err
			}
		}
		n, err := r.current.Read(p)
		r.offset += int64(n)
		if err != nil && r.offset < r.blob.Size {
			r.fail(errors.Join(err, r.Close()))
		}
		if n > 0 || len(p) == 0 {
			return n, nil
		}
	}
	return 0, io.EOF
}

// fail records the error of the current source. It does not wrap err, because an io.EOF from one host is not the end of the blob.
func (r *reader) fail(err error) {
	r.failed = errors.Join(r.failed, fmt.Errorf("%s: %s", r.set.Hosts.Name(r.tried[len(r.tried)-1]), err.Error()))
}

func (r *reader) openNext() error {
	for {
		if len(r.sources) == 0 && r.search {
			found, _ := r.set.Find(r.ctx, []imageapi.Blob{r.blob}, Query{Replicas: len(r.tried) + 1, Everywhere: true})
			r.sources = slices.DeleteFunc(found[r.blob].Sources, func(peer string) bool { return slices.Contains(r.tried, peer) })
		}
		if r.ctx.Err() != nil {
			return r.ctx.Err()
		}
		if len(r.sources) == 0 {
			return errors.Join(fmt.Errorf("%s: %w", r.blob.Digest, ErrMissing), r.failed)
		}
		peer := r.sources[0]
		r.sources, r.tried = r.sources[1:], append(r.tried, peer)
		content, err := r.openAt(peer)
		if err == nil {
			r.current = content
			return nil
		}
		r.fail(err)
	}
}

func (r *reader) openAt(peer string) (io.ReadCloser, error) {
	if peer == r.set.Self {
		return r.set.Store.Read(r.blob, r.offset)
	}
	return r.set.Calls.Stream(r.ctx, peer, contentPath, url.Values{
		"digest": {r.blob.Digest.String()}, "size": {strconv.FormatInt(r.blob.Size, 10)}, "offset": {strconv.FormatInt(r.offset, 10)},
		"unverified": {strconv.FormatBool(r.unverified)},
	})
}

// Close implements io.Closer.
func (r *reader) Close() error {
	current := r.current
	r.current = nil
	if current == nil {
		return nil
	}
	return current.Close()
}

// verified checks the whole blob, because its parts may come from several hosts.
type verified struct {
	*reader
	content io.Reader
}

// Read implements io.Reader.
func (v *verified) Read(p []byte) (int, error) { return v.content.Read(p) }

// Seek implements io.Seeker for an absolute offset before the first read. The rest of the blob is then not verified.
func (v *verified) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart || offset < 0 || len(v.tried) > 0 {
		return 0, errors.ErrUnsupported
	}
	v.offset = offset
	if offset > 0 {
		v.content = v.reader
	}
	return offset, nil
}
