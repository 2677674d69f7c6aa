//go:build linux

package imagestore

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	api "github.com/containerd/containerd/api/services/introspection/v1"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/introspection"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// slowStore has one blob, and answers Info with the labels that the blob had when the request came.
type slowStore struct {
	content.Store
	introspection.Service
	data    []byte
	latency time.Duration

	mu     sync.Mutex
	labels map[string]string
}

func (s *slowStore) Info(context.Context, digest.Digest) (content.Info, error) {
	s.mu.Lock()
	info := content.Info{Labels: s.labels}
	s.mu.Unlock()
	time.Sleep(s.latency)
	return info, nil
}

func (s *slowStore) Update(_ context.Context, info content.Info, _ ...string) (content.Info, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.labels = info.Labels
	return info, nil
}

func (s *slowStore) ReaderAt(context.Context, ocispec.Descriptor) (content.ReaderAt, error) {
	return storedBlob{bytes.NewReader(s.data)}, nil
}

func (*slowStore) Plugins(context.Context, ...string) (*api.PluginsResponse, error) {
	return nil, errdefs.ErrNotImplemented
}

type storedBlob struct{ *bytes.Reader }

func (storedBlob) Close() error { return nil }

// TestALayerIsServedHoweverLongItsProofTakes: a node that was named as a layer's source must not send its readers to the registry.
func TestALayerIsServedHoweverLongItsProofTakes(t *testing.T) {
	for name, test := range map[string]struct{ asking, fetching, lookup time.Duration }{
		"the proof is recorded during a lookup": {fetching: 3 * time.Second, lookup: 2 * time.Second},
		"the node waits for its own source":     {asking: 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stored := &slowStore{data: make([]byte, leastShared), latency: test.lookup}
				blob := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: digest.FromBytes(stored.data), Size: leastShared}
				daemon, err := client.New("", client.WithServices(client.WithContentStore(stored), client.WithIntrospectionService(stored)))
				if err != nil {
					t.Fatal(err)
				}
				store := &Store{config: Config{Client: daemon, Neighbours: func(context.Context, string) (io.ReadCloser, error) {
					time.Sleep(test.asking)
					return nil, nil
				}}}
				from := origin{name: "registry.test", fetch: func(context.Context, ocispec.Descriptor) (io.ReadCloser, error) {
					time.Sleep(test.fetching)
					return io.NopCloser(bytes.NewReader(stored.data)), nil
				}}
				go func() {
					if err := store.newPull(from, nil).downloadAgain(t.Context(), blob, content.Info{}, true); err != nil {
						t.Error(err)
					}
				}()
				synctest.Wait()
				if has := store.HasLayer(t.Context(), from.key(blob)); has != (test.asking == 0) {
					t.Errorf("the node offers the layer: %t; it has a source: %t", has, test.asking == 0)
				}
				response := httptest.NewRecorder()
				store.ServeLayer(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil), from.key(blob))
				if response.Code != http.StatusOK || !bytes.Equal(response.Body.Bytes(), stored.data) {
					t.Errorf("status %d with %d bytes", response.Code, response.Body.Len())
				}
			})
		})
	}
}
