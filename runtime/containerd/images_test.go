//go:build linux

package containerd_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"golang.org/x/sys/unix"

	"shoal/runtime/containerd"
	"shoal/runtime/engine"
)

// testRegistry is a registry on the loopback interface with the probe image at
// the reference it returns. With a password it asks for basic credentials.
func testRegistry(t *testing.T, password string) (ref string, requests *atomic.Int64) {
	t.Helper()
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	requests = new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, given, _ := r.BasicAuth(); password != "" && given != password {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			http.Error(w, `{"errors":[{"code":"UNAUTHORIZED"}]}`, http.StatusUnauthorized)
			return
		}
		requests.Add(1)
		inner.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	ref = strings.TrimPrefix(server.URL, "http://") + "/test/probe:v1"
	tag, err := name.NewTag(ref, name.Insecure)
	if err != nil {
		t.Fatal(err)
	}
	options := []remote.Option{remote.WithAuth(&authn.Basic{Username: "me", Password: password})}
	if err := remote.Write(tag, probeImage(t), options...); err != nil {
		t.Fatal(err)
	}
	requests.Store(0)
	return ref, requests
}

func TestPull(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	ref, requests := testRegistry(t, "")
	private, _ := testRegistry(t, "secret")

	t.Run("gives a runnable image", func(t *testing.T) {
		image, err := h.engine.Pull(t.Context(), ref, nil, func(engine.Progress) {})
		if err != nil {
			t.Fatal(err)
		}
		if len(image.Names) == 0 || len(image.Digests) == 0 || image.Size == 0 || !strings.HasPrefix(image.ID, "sha256:") {
			t.Errorf("image %+v", image)
		}
		for _, other := range append([]string{image.ID, image.ID[7:]}, image.Digests...) {
			if found, err := h.engine.Image(t.Context(), other); err != nil || found.ID != image.ID {
				t.Errorf("lookup of %s: %+v, %v", other, found, err)
			}
		}
		spec := h.spec(h.sandbox(nil), "exit", "5")
		spec.Image = ref
		if state, _ := h.finished(spec); state.ExitCode != 5 || state.ImageID != image.ID {
			t.Errorf("state %+v", state)
		}
	})
	t.Run("shares one transfer", func(t *testing.T) {
		if err := h.engine.RemoveImage(t.Context(), ref); err != nil {
			t.Fatal(err)
		}
		requests.Store(0)
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				if _, err := h.engine.Pull(t.Context(), ref, nil, nil); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := requests.Load(); n > 10 {
			t.Errorf("%d requests for five pulls", n)
		}
	})
	t.Run("tries credentials in order", func(t *testing.T) {
		auth := []engine.Auth{{Username: "me", Password: "wrong"}, {Username: "me", Password: "secret"}}
		if _, err := h.engine.Pull(t.Context(), private, auth, nil); err != nil {
			t.Error(err)
		}
	})
	for name, test := range map[string]struct {
		ref  string
		auth []engine.Auth
		want error
		text string
	}{
		"without credentials":   {strings.Replace(private, ":v1", ":v2", 1), nil, engine.ErrImagePull, "refuses access"},
		"with wrong ones":       {private, []engine.Auth{{Username: "me", Password: "wrong"}}, engine.ErrImagePull, "refuses access"},
		"no such image":         {strings.Replace(ref, ":v1", ":none", 1), nil, engine.ErrImagePull, "no such image"},
		"no such repository":    {strings.Replace(ref, "/test/", "/none/", 1), nil, engine.ErrImagePull, "no such image"},
		"no registry there":     {"127.0.0.1:1/none:1", nil, engine.ErrImagePull, "connection refused"},
		"not a reference":       {"!!", nil, engine.ErrImageInvalid, "!!"},
		"a name in upper case ": {"Nginx", nil, engine.ErrImageInvalid, "lowercase"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := h.engine.Pull(t.Context(), test.ref, test.auth, nil)
			if !errors.Is(err, test.want) || !strings.Contains(err.Error(), test.text) {
				t.Errorf("error %v, want %v with %q", err, test.want, test.text)
			}
		})
	}
	t.Run("ends with its context", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := h.engine.Pull(ctx, ref, nil, nil); !errors.Is(err, context.Canceled) {
			t.Errorf("error %v", err)
		}
	})
}

func TestMirrorsGetNoCredentials(t *testing.T) {
	t.Parallel()
	private, _ := testRegistry(t, "secret")
	registry, _, _ := strings.Cut(private, "/")
	var asked atomic.Int64
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		if r.Header.Get("Authorization") != "" {
			t.Errorf("the mirror got %q", r.Header.Get("Authorization"))
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="mirror"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	t.Cleanup(mirror.Close)
	dir := t.TempDir()
	write := func(text string) {
		t.Helper()
		path := filepath.Join(dir, registry, "hosts.toml")
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	h := newHost(t, func(c *containerd.Config) { c.Registries = []string{dir} })
	write("\ncapabilities = 'pull'")
	auth := []engine.Auth{{Username: "me", Password: "secret"}}
	if _, err := h.engine.Pull(t.Context(), private, auth, nil); !errors.Is(err, engine.ErrImagePull) ||
		!strings.Contains(err.Error(), "hosts.toml, line 2") {
		t.Errorf("with a broken file: %v", err)
	}
	write("[host.'" + mirror.URL + "']")
	if _, err := h.engine.Pull(t.Context(), private, auth, nil); err != nil || asked.Load() == 0 {
		t.Errorf("%v, and the mirror was asked %d times", err, asked.Load())
	}
}

func TestImport(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil) // imports the plain tarball
	image, err := h.engine.Image(t.Context(), imageName)
	if err != nil || image.Size == 0 {
		t.Fatalf("%+v, %v", image, err)
	}
	if err := h.engine.RemoveImage(t.Context(), imageName); err != nil {
		t.Fatal(err)
	}
	if _, err := h.engine.Image(t.Context(), imageName); !errors.Is(err, engine.ErrImageNotFound) {
		t.Errorf("after removal: %v", err)
	}
	if err := h.engine.RemoveImage(t.Context(), imageName); err != nil {
		t.Errorf("second removal: %v", err)
	}
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	if _, err := zip.Write(probeTarball(t)); err != nil {
		t.Fatal(err)
	}
	if err := zip.Close(); err != nil {
		t.Fatal(err)
	}
	list, err := h.engine.Import(t.Context(), &packed)
	if err != nil || len(list) != 1 || list[0].ID != image.ID {
		t.Fatalf("import: %+v, %v", list, err)
	}
	h.reopen()
	if all, err := h.engine.ListImages(t.Context()); err != nil || len(all) != 1 || all[0].Names[0] != imageName {
		t.Errorf("list after reopening: %+v, %v", all, err)
	}
	if _, err := h.engine.Import(t.Context(), strings.NewReader("no tarball at all")); !errors.Is(err, engine.ErrImageInvalid) {
		t.Errorf("garbage: %v", err)
	}
	if info, err := h.engine.Info(t.Context()); err != nil || info.Version == "" || info.ImageRoot == "" || info.ImageBytes == 0 {
		t.Errorf("info %+v, %v", info, err)
	}
}

func TestFullDisk(t *testing.T) {
	h := emptyHost(t, nil)
	root := filepath.Join(h.dataDir, "containerd")
	if err := os.Mkdir(root, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("small", root, "tmpfs", 0, "size=3m"); err != nil {
		t.Fatal(err)
	}
	h.unmount = root
	h.startDaemon()
	h.open()
	_, err := h.engine.Import(t.Context(), bytes.NewReader(probeTarball(t)))
	if err == nil || !strings.Contains(err.Error(), "the disk is full") {
		t.Errorf("import: %v", err)
	}
	ref, _ := testRegistry(t, "")
	_, err = h.engine.Pull(t.Context(), ref, nil, nil)
	if !errors.Is(err, engine.ErrImagePull) || !strings.Contains(err.Error(), "the disk is full") {
		t.Errorf("pull: %v", err)
	}
	if list, err := h.engine.ListImages(t.Context()); err != nil || len(list) != 0 {
		t.Errorf("half an image is listed: %+v, %v", list, err)
	}
}

// TestImagesOutliveAPowerCut: nothing of an image that the node has is only in the kernel's cache.
func TestImagesOutliveAPowerCut(t *testing.T) {
	h, files := newHost(t, nil), 0
	layers := filepath.Join(h.dataDir, "containerd", "io.containerd.snapshotter.v1.overlayfs", "snapshots")
	err := filepath.WalkDir(layers, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		files++
		dirty, err := dirtyPages(path)
		if dirty > 0 {
			t.Errorf("%d pages of %s are not on the disk", dirty, path)
		}
		return err
	})
	if err != nil || files == 0 {
		t.Errorf("%d files of layers were found: %v", files, err)
	}
}
