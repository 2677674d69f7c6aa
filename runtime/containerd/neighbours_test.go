//go:build linux

package containerd_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal/runtime/containerd"
)

// layerRegistry has the test image. It counts how often and how much of its layer is sent, and after the first half waits for leave to go on.
type layerRegistry struct {
	ref, layer string
	size       int64
	sent       atomic.Int64 // bytes of the layer
	times      atomic.Int64
	half, on   chan struct{}
	once       sync.Once
}

func newLayerRegistry(t *testing.T) *layerRegistry {
	t.Helper()
	r := &layerRegistry{half: make(chan struct{}), on: make(chan struct{})}
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.Method != http.MethodGet || r.layer == "" || !strings.HasSuffix(request.URL.Path, "/blobs/"+r.layer) {
			inner.ServeHTTP(w, request)
			return
		}
		r.times.Add(1)
		whole := httptest.NewRecorder()
		inner.ServeHTTP(whole, request)
		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)
		content := whole.Body.Bytes()
		r.sent.Add(int64(len(content)))
		_, _ = w.Write(content[:len(content)/2])
		w.(http.Flusher).Flush()
		r.once.Do(func() { close(r.half) })
		<-r.on
		_, _ = w.Write(content[len(content)/2:])
	}))
	t.Cleanup(server.Close)
	r.ref = strings.TrimPrefix(server.URL, "http://") + "/test/probe:v1"
	tag, err := name.NewTag(r.ref, name.Insecure)
	if err != nil {
		t.Fatal(err)
	}
	image := probeImage(t)
	if err := remote.Write(tag, image); err != nil {
		t.Fatal(err)
	}
	layers, err := image.Layers()
	if err != nil {
		t.Fatal(err)
	}
	digest, err := layers[0].Digest()
	if err != nil {
		t.Fatal(err)
	}
	if r.size, err = layers[0].Size(); err != nil {
		t.Fatal(err)
	}
	r.layer = digest.String()
	return r
}

// near makes a host that asks a neighbour for layers.
func near(t *testing.T, open func(ctx context.Context, digest string) (io.ReadCloser, error)) *host {
	t.Helper()
	h := emptyHost(t, func(c *containerd.Config) { c.Neighbours = open })
	h.startDaemon()
	h.open()
	return h
}

func TestLayersComeFromNeighboursWhileTheyArrive(t *testing.T) {
	from := newLayerRegistry(t)
	source := near(t, func(context.Context, string) (io.ReadCloser, error) { return nil, nil })
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		source.engine.ServeLayer(w, r, strings.TrimPrefix(r.URL.Path, "/"))
	}))
	t.Cleanup(peer.Close)
	reached := make(chan struct{})
	target := near(t, func(ctx context.Context, digest string) (io.ReadCloser, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, peer.URL+"/"+digest, nil)
		if err != nil {
			return nil, err
		}
		response, err := peer.Client().Do(request)
		if err != nil {
			return nil, err
		}
		if response.StatusCode != http.StatusOK {
			t.Errorf("the neighbour says %s", response.Status)
		}
		close(reached) // it answers before it has all of it
		return response.Body, nil
	})
	var pulls sync.WaitGroup
	pull := func(h *host) {
		if _, err := h.engine.Pull(t.Context(), from.ref, nil, nil); err != nil {
			t.Error(err)
		}
	}
	pulls.Go(func() { pull(source) })
	<-from.half
	origin, _, _ := strings.Cut(from.ref, "/")
	key := from.layer + "@" + origin
	if !source.engine.HasLayer(t.Context(), key) {
		t.Error("a layer on its way is not known")
	}
	pulls.Go(func() { pull(target) })
	<-reached
	close(from.on)
	pulls.Wait()
	if from.times.Load() != 1 || from.sent.Load() != from.size {
		t.Errorf("the registry sent the layer %d times, %d bytes of %d", from.times.Load(), from.sent.Load(), from.size)
	}
	for _, asked := range []string{key, from.layer, from.layer + "@other.test", "sha256:" + strings.Repeat("0", 64) + "@" + origin, "x"} {
		if has := target.engine.HasLayer(t.Context(), asked); has != (asked == key) {
			t.Errorf("the node has %s: %t", asked, has)
		}
	}
	response, err := http.Get(peer.URL + "/sha256:" + strings.Repeat("0", 64))
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusGone {
		t.Errorf("a layer that is not there: %s", response.Status)
	}
}

// TestNeighboursThatFail: whatever a neighbour sends, the image is the registry's.
func TestNeighboursThatFail(t *testing.T) {
	from := newLayerRegistry(t)
	close(from.on)
	for name, test := range map[string]struct {
		sends func() io.Reader
		err   error
	}{
		"nobody answers":  {err: errors.New("no route")},
		"it sends less":   {sends: func() io.Reader { return bytes.NewReader(layerOf(t)[:100_000]) }},
		"it sends others": {sends: func() io.Reader { return io.LimitReader(zeros{}, from.size) }},
		"it sends more":   {sends: func() io.Reader { return io.MultiReader(bytes.NewReader(layerOf(t)), zeros{}) }},
	} {
		t.Run(name, func(t *testing.T) {
			target := near(t, func(context.Context, string) (io.ReadCloser, error) {
				if test.err != nil {
					return nil, test.err
				}
				return io.NopCloser(test.sends()), nil
			})
			image, err := target.engine.Pull(t.Context(), from.ref, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			spec := target.spec(target.sandbox(nil), "exit", "5")
			spec.ImageID = image.ID
			if state, _ := target.finished(spec); state.ExitCode != 5 {
				t.Errorf("state %+v", state)
			}
		})
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// layerOf is the test image's layer as registries have it.
func layerOf(t *testing.T) []byte {
	t.Helper()
	layers, err := probeImage(t).Layers()
	if err != nil {
		t.Fatal(err)
	}
	packed, err := layers[0].Compressed()
	if err != nil {
		t.Fatal(err)
	}
	defer packed.Close()
	content, err := io.ReadAll(packed)
	if err != nil {
		t.Fatal(err)
	}
	return content
}
