package registry_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"shoal/internal/rules/imagename"
	"shoal/peer/registry"
	"shoal/peer/registry/registrytest"
	"shoal/peer/transport/noderpc"
)

type feeder struct{ calls *noderpc.Client }

func (f feeder) Post(ctx context.Context, path string, body, answer any) error {
	return f.calls.Post(ctx, "feeder", path, body, answer)
}

func (f feeder) Stream(ctx context.Context, path string, query url.Values) (io.ReadCloser, error) {
	return f.calls.Stream(ctx, "feeder", path, query)
}

func TestGuestPullsOnlyItsPodsImages(t *testing.T) {
	c := registrytest.Start(t, 2)
	a, own, other := admin(t, c.Peers[0]), newImage(random(100)), newImage(random(10))
	a.push("shop/web", "1", own)
	for _, repository := range []string{"shop/admin", "shop/hub", "bank/core"} {
		a.push(repository, "1", other)
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}, Spec: corev1.PodSpec{
		ServiceAccountName: "default",
		Containers: []corev1.Container{
			{Image: "shoal.internal/shop/web:1"}, {Image: "shoal.internal/bank/core:1"}, {Image: "hub.example.com/shop/hub:1"},
		},
	}}
	var revoked atomic.Bool
	revoked.Store(true)
	may := func(_ context.Context, _ user.Info, _, namespace string) error {
		if namespace != "base" && (namespace != "bank" || revoked.Load()) {
			return errors.New("denied")
		}
		return nil
	}
	mux := http.NewServeMux()
	registry.GuestServer{
		Puller: &registry.Puller{Catalog: c.Catalog, Replicas: c.Peers[1].Replicas, May: may},
		Pod: func(_ *http.Request, namespace, name string) (*corev1.Pod, error) {
			if namespace != pod.Namespace || name != pod.Name {
				return nil, errors.New("not bound to this guest")
			}
			return pod, nil
		},
	}.Handle(mux)
	server := httptest.NewServer(mux)
	defer server.Close()
	file := filepath.Join(t.TempDir(), "grants.json")
	guest := &registry.GuestPuller{Platform: "linux/amd64", Grants: registry.OpenGrants(file, slog.Default()), Feeder: feeder{noderpc.NewGuestClient(
		func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("tcp", server.Listener.Addr().String())
		})}}

	web := imagename.Name{Namespace: "shop", App: "web", Tag: "1"}
	source, err := guest.Resolve(t.Context(), pod, web)
	if err != nil || source.Digest != own.digest().String() {
		t.Fatalf("its own image: %+v, %v", source, err)
	}
	if !slices.Contains(source.Blobs, digest.FromBytes(own.blobs[1]).String()) || len(source.Blobs) != len(own.digests()) {
		t.Errorf("the blobs that the guest may reuse: %v", source.Blobs)
	}
	read := func(blob []byte, offset int64) ([]byte, error) {
		content, err := source.Open(t.Context(), digest.FromBytes(blob).String())
		if err != nil {
			return nil, err
		}
		defer content.Close()
		if _, err := content.Seek(offset, io.SeekStart); err != nil {
			return nil, err
		}
		return io.ReadAll(content)
	}
	for _, offset := range []int64{0, 40} {
		if got, err := read(own.blobs[1], offset); err != nil || !bytes.Equal(got, own.blobs[1][offset:]) {
			t.Errorf("its own layer from %d: %x, %v", offset, got, err)
		}
	}
	if got, err := read(other.blobs[1], 0); err == nil {
		t.Errorf("read a layer of another image: %x", got)
	}
	for why, name := range map[string]imagename.Name{
		"the pod does not name it":             {Namespace: "shop", App: "admin", Tag: "1"},
		"the pod names it in another registry": {Namespace: "shop", App: "hub", Tag: "1"},
		"the pod may not pull it":              {Namespace: "bank", App: "core", Tag: "1"},
	} {
		if _, err := guest.Resolve(t.Context(), pod, name); err == nil {
			t.Errorf("resolved %s, although %s", name, why)
		}
	}
	if _, err := guest.Resolve(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "elsewhere"}}, web); err == nil {
		t.Error("resolved an image for a pod of another node")
	}

	revoked.Store(false)
	if err := guest.Authorize(t.Context(), pod, "bank"); err != nil {
		t.Errorf("before the grant is revoked: %v", err)
	}
	revoked.Store(true)
	for _, when := range []string{"connected", "cut off", "rebooted"} {
		if when == "rebooted" {
			guest = &registry.GuestPuller{Feeder: guest.Feeder, Grants: registry.OpenGrants(file, slog.Default())}
		}
		if base, bank := guest.Authorize(t.Context(), pod, "base"), guest.Authorize(t.Context(), pod, "bank"); base != nil || bank == nil {
			t.Errorf("%s: base: %v; bank: %v", when, base, bank)
		}
		server.Close()
	}
}
