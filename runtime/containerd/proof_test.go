//go:build linux

package containerd_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/containerd/v2/client"
	"github.com/klauspost/compress/zstd"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/runtime/engine"
)

// neighbourOf makes a host that asks another for each layer.
func neighbourOf(t *testing.T, other *host) *host {
	return near(t, func(ctx context.Context, key string) (io.ReadCloser, error) {
		if !other.engine.HasLayer(ctx, key) {
			return nil, nil
		}
		response := httptest.NewRecorder()
		other.engine.ServeLayer(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil), key)
		return io.NopCloser(response.Body), nil
	})
}

func (h *host) pull(t *testing.T, ref string, auth []engine.Auth) {
	t.Helper()
	_, err := h.engine.Pull(t.Context(), ref, auth, nil)
	check(t, err)
}

// source offers an image of a handmadeRegistry as the built-in registry does.
func (r *handmadeRegistry) source(ref string) engine.ImageSource {
	r.mu.Lock()
	defer r.mu.Unlock()
	prefix := "/v2/" + strings.TrimSuffix(path.Base(ref), ":1") + "/"
	root := describe(ocispec.MediaTypeImageManifest, r.content[prefix+"manifests/1"])
	source := engine.ImageSource{MediaType: root.MediaType, Digest: root.Digest.String(), Size: root.Size}
	blobs := map[string][]byte{}
	for name, data := range r.content {
		if strings.HasPrefix(name, prefix) {
			blobs[path.Base(name)] = data
			source.Blobs = append(source.Blobs, path.Base(name))
		}
	}
	source.Open = func(_ context.Context, digest string) (io.ReadSeekCloser, error) {
		if blobs[digest] == nil {
			return nil, errors.New("the blob was not pushed")
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.sent[describe("", blobs[digest]).Digest]++
		return struct {
			io.ReadSeeker
			io.Closer
		}{bytes.NewReader(blobs[digest]), io.NopCloser(nil)}, nil
	}
	return source
}

// https://github.com/spegel-org/spegel/issues/1432
func TestDigestIsNoPermission(t *testing.T) {
	t.Parallel()
	shared, own, private := newHandmadeRegistry(t, true), newHandmadeRegistry(t, false), uniqueLayer(t)
	own.invent = func() []byte { return make([]byte, private.Size) }
	holder := near(t, nil)
	holder.pull(t, shared.add(t, nil, private), login)
	hosts := map[string]*host{"the node that has the layer": holder, "another node": neighbourOf(t, holder)}

	named := private
	named.blob = nil
	claimed := newLayer(t, regular("own", nil))
	claimed.diffID = private.diffID
	for name, test := range map[string]struct {
		layer  handmadeLayer
		change func(*ocispec.Manifest)
	}{
		"its diff ID on another layer": {layer: claimed},
		"its digest":                   {layer: named},
		"a foreign layer": {named, func(m *ocispec.Manifest) {
			m.Layers[0].MediaType = "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip"
			m.Layers[0].URLs = []string{own.URL + "/layer"}
		}},
		"a layer that the unpacker does not see": {named, func(m *ocispec.Manifest) { m.Config.MediaType = "application/octet-stream" }},
		"a layer of another platform": {named, func(m *ocispec.Manifest) {
			m.Layers[0].Platform = &ocispec.Platform{OS: "plan9", Architecture: "386"}
		}},
		"more layers than diff IDs": {claimed, func(m *ocispec.Manifest) {
			m.Layers = append(m.Layers, m.Layers[0])
			m.Layers[1].Platform = &ocispec.Platform{OS: "plan9", Architecture: "386"}
		}},
		"no layer at all": {named, func(m *ocispec.Manifest) { m.Layers = nil }},
	} {
		t.Run(name, func(t *testing.T) {
			for where, h := range hosts {
				refused := func(from, ref string, err error) {
					if _, missing := h.engine.Image(t.Context(), ref); !errors.Is(err, engine.ErrImagePull) || missing == nil {
						t.Errorf("from %s, on %s: the pull gives %v, and the lookup %v", from, where, err, missing)
					}
				}
				for from, registry := range map[string]*handmadeRegistry{"the same registry": shared, "a registry that confirms any blob": own} {
					ref := registry.add(t, test.change, test.layer)
					_, err := h.engine.Pull(t.Context(), ref, login, nil)
					refused(from, ref, err)
				}
				ref := own.add(t, test.change, test.layer)
				_, err := h.engine.PullSource(t.Context(), ref, own.source(ref), nil)
				refused("the built-in registry", ref, err)
			}
		})
	}
	holder.reopen()
	if all, err := holder.engine.ListImages(t.Context()); err != nil || len(all) != 1 {
		t.Errorf("after a restart the node has %d images: %v", len(all), err)
	}

	t.Run("a download that the owner's pull overtakes", func(t *testing.T) {
		slow, layer := newHandmadeRegistry(t, false), uniqueLayer(t)
		ownersRef := shared.add(t, nil, layer)
		slow.invent = sync.OnceValue(func() []byte {
			if _, err := holder.engine.Pull(t.Context(), ownersRef, login, nil); err != nil {
				t.Error(err)
			}
			return make([]byte, layer.Size)
		})
		layer.blob = nil
		if _, err := holder.engine.Pull(t.Context(), slow.add(t, nil, layer), nil, nil); !errors.Is(err, engine.ErrImagePull) {
			t.Errorf("the pull gives %v", err)
		}
	})
}

// The author of a manifest chooses the URLs of a foreign layer, so their content says nothing about the registry.
func TestForeignLayerIsNoProofForItsRegistry(t *testing.T) {
	t.Parallel()
	h := near(t, nil)
	registry := newHandmadeRegistry(t, true)
	foreign := uniqueLayer(t)
	pushed := uniqueLayer(t)
	content := foreign.blob
	elsewhere := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(content) }))
	defer elsewhere.Close()
	foreign.blob = nil
	foreign.MediaType = "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip"
	foreign.URLs = []string{elsewhere.URL + "/layer"}
	h.pull(t, registry.add(t, nil, foreign, pushed), login)
	origin := "@" + registry.Listener.Addr().String()
	if h.engine.HasLayer(t.Context(), foreign.Digest.String()+origin) {
		t.Error("the node passes the foreign layer on as the registry's")
	}
	if !h.engine.HasLayer(t.Context(), pushed.Digest.String()+origin) {
		t.Error("the node does not pass the registry's own layer on")
	}
}

func TestHonestImagesShareLayers(t *testing.T) {
	t.Parallel()
	first := near(t, nil)
	second := neighbourOf(t, first)
	private, other, public := newHandmadeRegistry(t, true), newHandmadeRegistry(t, true), newHandmadeRegistry(t, false)
	sent := func(t *testing.T, r *handmadeRegistry, layer handmadeLayer, want int) {
		t.Helper()
		if got := r.timesSent(layer); got != want {
			t.Errorf("the registry sent the layer %d times, want %d", got, want)
		}
	}
	t.Run("two nodes get a private layer once from each registry", func(t *testing.T) {
		base := uniqueLayer(t)
		for _, registry := range []*handmadeRegistry{private, other} {
			for _, h := range []*host{first, first, second} {
				h.pull(t, registry.add(t, nil, base), login)
			}
			sent(t, registry, base, 1)
		}
		ref := public.add(t, nil, base)
		_, err := first.engine.PullSource(t.Context(), ref, public.source(ref), nil)
		check(t, err)
		sent(t, public, base, 0)
	})
	t.Run("a public layer needs no proof", func(t *testing.T) {
		base := uniqueLayer(t)
		first.pull(t, public.add(t, nil, base), nil)
		first.pull(t, private.add(t, nil, base), login)
		sent(t, private, base, 0)
	})
	// https://github.com/containerd/containerd/issues/8580, https://github.com/containerd/containerd/issues/3682
	t.Run("the same files in other blobs", func(t *testing.T) {
		base := uniqueLayer(t)
		encoder, err := zstd.NewWriter(nil)
		check(t, err)
		for _, layer := range []handmadeLayer{
			base, base.storedAs(ocispec.MediaTypeImageLayerZstd, encoder.EncodeAll(base.plain, nil)),
			base.storedAs(ocispec.MediaTypeImageLayer, base.plain), base.storedAs(ocispec.MediaTypeImageLayerGzip, base.plain),
			base.storedAs("application/vnd.docker.image.rootfs.diff.tar", base.blob),
		} {
			first.pull(t, private.add(t, nil, layer), login)
		}
	})
	// https://github.com/containerd/containerd/pull/3583
	t.Run("a layer twice in one image", func(t *testing.T) {
		layer := uniqueLayer(t)
		second.pull(t, private.add(t, nil, layer, newLayer(t), layer), login)
		sent(t, private, layer, 1)
	})
	t.Run("a configuration of the legacy media type", func(t *testing.T) {
		ref := private.add(t, func(m *ocispec.Manifest) { m.Config.MediaType = "application/octet-stream" }, newLayer(t, regular("a", []byte("b"))))
		first.pull(t, ref, login)
		dir, err := first.engine.MountImage(t.Context(), first.sandbox(nil), "volume", ref)
		check(t, err)
		if data, err := os.ReadFile(filepath.Join(dir, "a")); string(data) != "b" {
			t.Errorf("the volume has %q: %v", data, err)
		}
	})
	t.Run("an image that was removed", func(t *testing.T) {
		ref := private.add(t, nil, uniqueLayer(t))
		for range 2 {
			first.pull(t, ref, login)
			check(t, errors.Join(first.engine.RemoveImage(t.Context(), ref), first.engine.DiscardPulls(t.Context())))
		}
	})
}

func probeLayer(t *testing.T) handmadeLayer {
	program, err := os.ReadFile(programs.probe)
	check(t, err)
	return newLayer(t, regular("probe", program))
}

func TestCachedImagesNeedNoRegistry(t *testing.T) {
	t.Parallel()
	h, registry, base := newHost(t, nil), newHandmadeRegistry(t, false), probeLayer(t)
	earlier, pulled := registry.add(t, nil, base), registry.add(t, nil, base, uniqueLayer(t))
	direct, err := client.New(h.daemon.Socket(), client.WithDefaultNamespace("shoal"))
	check(t, err)
	defer direct.Close()
	_, err = direct.Pull(t.Context(), earlier, client.WithPullUnpack) // as in an old data directory: no blob has a label of ours
	check(t, err)
	h.reopen()
	h.pull(t, earlier, nil)
	if got := registry.timesSent(base); got != 1 {
		t.Errorf("after a second pull of the earlier release's image, its layer was sent %d times", got)
	}
	h.pull(t, pulled, nil)
	registry.Close()
	h.reopen()
	for _, ref := range []string{imageName, earlier, pulled} {
		spec := h.spec(h.sandbox(nil), "exit", "5")
		spec.Image = ref
		if state, _ := h.finished(spec); state.ExitCode != 5 {
			t.Errorf("%s: %+v", ref, state)
		}
	}
}
