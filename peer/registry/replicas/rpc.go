package replicas

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"shoal/internal/sleep"
	"shoal/peer/registry/blobs"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/imageapi"
)

// The routes between peers.
const (
	findPath    = "/registry/find"
	storePath   = "/registry/store"
	contentPath = "/registry/content"
)

// A copy between hosts may take copyBase, and a second for each slowestRate bytes.
const (
	copyBase    = time.Minute
	slowestRate = 128 << 10
)

var errHostLost = errors.New("the host became unreachable")

type findRequest struct {
	Blobs []imageapi.Blob `json:"blobs"`
	Owner string          `json:"owner,omitempty"`
	// Passive means that no push relies on the response.
	Passive bool `json:"passive,omitempty"`
}

type findResponse struct {
	Replicas []replica `json:"replicas,omitempty"`
	Leaving  bool      `json:"leaving,omitempty"`
}

type replica struct {
	Asked  imageapi.Blob `json:"asked"`
	Size   int64         `json:"size"`
	Linked bool          `json:"linked,omitempty"`
}

// storeRequest requests a host to store a blob, and to fetch it from Sources if necessary.
type storeRequest struct {
	Blob    imageapi.Blob `json:"blob"`
	Sources []string      `json:"sources"`
	Owner   string        `json:"owner,omitempty"`
}

// storeResponse is empty if the host holds the blob.
type storeResponse struct {
	Leaving  bool   `json:"leaving,omitempty"`
	DiskFull string `json:"diskFull,omitempty"`
}

// Handle registers the routes for other peers. They do no authentication: the listener must.
func (s *Set) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+findPath, noderpc.Handler(func(_ *http.Request, in findRequest) (findResponse, error) { return s.findHere(in) }))
	mux.Handle("POST "+storePath, noderpc.Handler(func(r *http.Request, in storeRequest) (storeResponse, error) {
		switch err := s.storeHere(r.Context(), in); {
		case errors.Is(err, errLeaving):
			return storeResponse{Leaving: true}, nil
		case errors.Is(err, blobs.ErrDiskFull):
			return storeResponse{DiskFull: err.Error()}, nil
		default:
			return storeResponse{}, err
		}
	}))
	mux.HandleFunc("GET "+contentPath, s.serveContent)
}

func (s *Set) findHere(request findRequest) (findResponse, error) {
	response := findResponse{Leaving: s.leaving.Load()}
	for _, blob := range request.Blobs {
		if !request.Passive {
			s.Store.Promise(blob.Digest)
		}
		size, err := s.Store.Keep(blob.Digest)
		if err != nil && !errors.Is(err, blobs.ErrNotFound) {
			return findResponse{}, err
		}
		if err == nil && (blob.Size == AnySize || blob.Size == size) {
			response.Replicas = append(response.Replicas, replica{blob, size, s.Store.Linked(request.Owner, blob.Digest)})
		}
	}
	return response, nil
}

// store makes a peer store a blob. Its timeout grows with the blob's size, and it gives up once gossip has declared the peer dead.
func (s *Set) store(ctx context.Context, peer string, request storeRequest) error {
	ctx, cancel := context.WithTimeout(ctx, copyBase+time.Duration(request.Blob.Size/slowestRate)*time.Second)
	defer cancel()
	if peer == s.Self {
		return s.storeHere(ctx, request)
	}
	ctx, stop := s.WhileAlive(ctx, peer)
	defer stop()
	var response storeResponse
	switch err := s.Calls.Post(ctx, peer, storePath, request, &response); {
	case err != nil:
		return err
	case response.Leaving:
		return errLeaving
	case response.DiskFull != "":
		return fmt.Errorf("%w%s", blobs.ErrDiskFull, strings.TrimPrefix(response.DiskFull, blobs.ErrDiskFull.Error()))
	}
	return nil
}

// WhileAlive returns a context that is canceled when a peer is no longer alive. A host that loses power does not close its connections.
func (s *Set) WhileAlive(ctx context.Context, peer string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for sleep.For(ctx, time.Second) == nil {
			if !slices.Contains(s.Hosts.Alive(), peer) {
				cancel(errHostLost)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

func (s *Set) storeHere(ctx context.Context, request storeRequest) error {
	if s.leaving.Load() {
		return errLeaving
	}
	if err := imageapi.CheckDigest(request.Blob.Digest); err != nil {
		return err
	}
	for retried := false; ; retried = true {
		_, err, shared := s.fetches.Do(request.Blob.Digest.String(), func() (any, error) { return nil, s.fetch(ctx, request) })
		if err == nil {
			break
		}
		if !shared || retried || ctx.Err() != nil { // a shared fetch may have failed only for its own caller or sources
			return err
		}
	}
	if s.leaving.Load() { // HandOver may have listed the blobs before this one arrived
		return errLeaving
	}
	if request.Owner == "" {
		return nil
	}
	return s.Store.Link(request.Owner, request.Blob.Digest)
}

func (s *Set) fetch(ctx context.Context, request storeRequest) error {
	s.Store.Promise(request.Blob.Digest)
	if size, err := s.Store.Keep(request.Blob.Digest); err == nil && size == request.Blob.Size {
		return nil
	}
	put := func(unverified bool) error {
		content := &reader{set: s, ctx: ctx, blob: request.Blob, sources: request.Sources, unverified: unverified}
		defer content.Close()
		return s.Store.Put(request.Blob, content)
	}
	// Put checks the digest, so the source need not hash the blob too. After a mismatch it does, and deletes its replica if that is corrupt.
	if err := put(true); !errors.Is(err, blobs.ErrDigest) {
		return err
	}
	return put(false)
}

func (s *Set) serveContent(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	size, sizeErr := strconv.ParseInt(query.Get("size"), 10, 64)
	offset, offsetErr := strconv.ParseInt(query.Get("offset"), 10, 64)
	if sizeErr != nil || offsetErr != nil || offset < 0 || offset > size {
		http.Error(w, "invalid size or offset", http.StatusBadRequest)
		return
	}
	read := s.Store.Read
	if query.Get("unverified") == "true" {
		read = s.Store.ReadUnverified
	}
	content, err := read(imageapi.Blob{Digest: digest.Digest(query.Get("digest")), Size: size}, offset)
	if err != nil {
		http.Error(w, err.Error(), http.StatusGone)
		return
	}
	defer content.Close()
	w.Header().Set("Content-Length", strconv.FormatInt(size-offset, 10))
	// A short response makes the reader continue with another host.
	_, _ = io.CopyBuffer(struct{ io.Writer }{w}, content, make([]byte, min(size+1, 256<<10)))
}
