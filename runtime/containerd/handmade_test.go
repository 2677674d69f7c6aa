//go:build linux

package containerd_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/runtime/engine"
)

// This file builds images byte by byte, including those that no builder would produce, and serves them.

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type tarEntry struct {
	tar.Header
	data []byte
}

func regular(name string, data []byte) tarEntry {
	return tarEntry{tar.Header{Name: name, Mode: 0o755, Size: int64(len(data))}, data}
}

func special(name string, kind byte, target string) tarEntry {
	return tarEntry{Header: tar.Header{Name: name, Mode: 0o755, Typeflag: kind, Linkname: target}}
}

// handmadeLayer has what a manifest and a configuration say about a layer. Without blob, the registry lacks the layer.
type handmadeLayer struct {
	ocispec.Descriptor
	diffID      digest.Digest
	plain, blob []byte
}

func newLayer(t testing.TB, entries ...tarEntry) handmadeLayer {
	t.Helper()
	var plain, packed bytes.Buffer
	w := tar.NewWriter(&plain)
	for _, entry := range entries {
		check(t, errors.Join(w.WriteHeader(&entry.Header), write(w, entry.data)))
	}
	check(t, w.Close())
	zip, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed)
	check(t, errors.Join(write(zip, plain.Bytes()), zip.Close()))
	return handmadeLayer{diffID: digest.FromBytes(plain.Bytes()), plain: plain.Bytes()}.storedAs(ocispec.MediaTypeImageLayerGzip, packed.Bytes())
}

// uniqueLayer is large enough for nodes to share it.
func uniqueLayer(t testing.TB) handmadeLayer {
	data := make([]byte, 300<<10)
	_, _ = rand.Read(data)
	return newLayer(t, regular("private", data))
}

func (l handmadeLayer) storedAs(mediaType string, blob []byte) handmadeLayer {
	l.Descriptor = describe(mediaType, blob)
	l.blob = blob
	return l
}

func describe(mediaType string, blob []byte) ocispec.Descriptor {
	return ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(blob), Size: int64(len(blob))}
}

// handmadeRegistry keeps the blobs of each repository apart, and wants the password of login if it is private.
type handmadeRegistry struct {
	*httptest.Server
	// invent, if set, makes the registry confirm every blob, and gives the content of those that it lacks.
	invent func() []byte

	mu      sync.Mutex
	content map[string][]byte // by path
	sent    map[digest.Digest]int
}

var login = []engine.Auth{{Username: "me", Password: "secret"}}

func newHandmadeRegistry(t testing.TB, private bool) *handmadeRegistry {
	r := &handmadeRegistry{content: map[string][]byte{}, sent: map[digest.Digest]int{}}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if _, password, _ := request.BasicAuth(); private && password != login[0].Password {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		r.mu.Lock()
		data, found := r.content[request.URL.Path]
		if found && request.Method == http.MethodGet {
			r.sent[digest.FromBytes(data)]++
		}
		r.mu.Unlock()
		switch {
		case !found && r.invent == nil:
			w.WriteHeader(http.StatusNotFound)
		case !found && request.Method == http.MethodGet:
			_, _ = w.Write(r.invent())
		case found:
			w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
			w.Header().Set("Docker-Content-Digest", digest.FromBytes(data).String())
			http.ServeContent(w, request, "", time.Time{}, bytes.NewReader(data))
		}
	}))
	t.Cleanup(r.Close)
	return r
}

func (r *handmadeRegistry) timesSent(layer handmadeLayer) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sent[layer.Digest]
}

// add stores an image in a new repository, and returns its reference. change may be nil.
func (r *handmadeRegistry) add(t testing.TB, change func(*ocispec.Manifest), layers ...handmadeLayer) string {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	repository := strings.ToLower(rand.Text())
	put := func(kind, name string, data []byte) { r.content["/v2/"+repository+"/"+kind+"/"+name] = data }
	config := ocispec.Image{
		Author: repository, Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: ocispec.RootFS{Type: "layers"},
		Config: ocispec.ImageConfig{Entrypoint: []string{"/probe"}},
	}
	manifest := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest}
	for _, layer := range layers {
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, layer.diffID)
		manifest.Layers = append(manifest.Layers, layer.Descriptor)
		if layer.blob != nil {
			put("blobs", layer.Digest.String(), layer.blob)
		}
	}
	data, err := json.Marshal(config)
	check(t, err)
	manifest.Config = describe(ocispec.MediaTypeImageConfig, data)
	put("blobs", manifest.Config.Digest.String(), data)
	if change != nil {
		change(&manifest)
	}
	data, err = json.Marshal(manifest)
	check(t, err)
	put("manifests", "1", data)
	put("manifests", digest.FromBytes(data).String(), data)
	return r.Listener.Addr().String() + "/" + repository + ":1"
}
