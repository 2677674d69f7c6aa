package registry_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"shoal/internal/rules/imagename"
	"shoal/peer/registry"
	"shoal/peer/registry/registrytest"
)

func TestPullerResolves(t *testing.T) {
	c := registrytest.Start(t, 3)
	a, index, secret := admin(t, c.Peers[0]), newIndex(), newImage(random(10))
	a.push("shop/web", "1", newImage())
	a.push("shop/web", "1", index)
	a.push("shop/web", "arm", imageFor("arm64", nil))
	a.push("bank/core", "1", secret)
	c.Kill(c.Peers[0])
	puller := &registry.Puller{Catalog: c.Catalog, Replicas: c.Peers[2].Replicas, Platform: "linux/amd64"}

	source, err := puller.Resolve(t.Context(), nil, imagename.Name{Namespace: "shop", App: "web", Tag: "1"})
	if err != nil || source.Digest != index.digest().String() || source.MediaType != index.mediaType {
		t.Fatalf("the moved tag resolves to %+v, %v", source, err)
	}
	layer := index.children[0].blobs[1]
	content, err := source.Open(t.Context(), digest.FromBytes(layer).String())
	if err != nil {
		t.Fatal(err)
	}
	defer content.Close()
	if _, err := content.Seek(40, io.SeekStart); err != nil { // containerd resumes an interrupted pull
		t.Fatal(err)
	}
	if got, err := io.ReadAll(content); err != nil || !bytes.Equal(got, layer[40:]) {
		t.Errorf("read %x, %v", got, err)
	}
	if _, err := source.Open(t.Context(), digest.FromBytes(secret.blobs[1]).String()); err == nil {
		t.Error("the source opens a layer of another image")
	}
	for name, want := range map[imagename.Name]string{
		{Namespace: "shop", App: "web", Tag: "2"}:                                   "no such image",
		{Namespace: "shop", App: "web", Tag: "1", Digest: secret.digest().String()}: "no such image",
		{Namespace: "shop", App: "web", Tag: "arm"}:                                 "the image is for linux/arm64, but this node is linux/amd64",
	} {
		if _, err := puller.Resolve(t.Context(), nil, name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}

	for namespace, want := range map[string]string{"shop": "uid-shop", "deleted": ""} {
		if got, err := puller.NamespaceUID(t.Context(), namespace); got != want || err != nil {
			t.Errorf("namespace %s has the UID %q, %v", namespace, got, err)
		}
	}

	c.Catalog.Change(func(s *registrytest.State) { s.PublicHost = "ui.example.com" })
	for ref, want := range map[string]bool{
		"shoal.internal/shop/web": true, "ui.example.com/shop/web": true, "ui.example.com.example.org/shop/web": false, "nginx": false,
	} {
		if got := puller.Serves(t.Context(), ref); got != want {
			t.Errorf("Serves(%s) = %v", ref, got)
		}
	}
}

// A node reuses each blob that the source lists without downloading it, and a push needs no right to a foreign layer.
func TestPullerOffersNoForeignLayer(t *testing.T) {
	c := registrytest.Start(t, 1)
	a := admin(t, c.Peers[0])
	secret := random(10)
	a.push("bank/core", "1", newImage(secret))
	layer := descriptor("application/vnd.oci.image.layer.nondistributable.v1.tar+gzip", secret)
	layer.URLs = []string{"https://example.com/layer"}
	a.push("shop/web", "1", imageFor("amd64", func(m *ocispec.Manifest) { m.Layers = append(m.Layers, layer) }))
	puller := &registry.Puller{Catalog: c.Catalog, Replicas: c.Peers[0].Replicas, Platform: "linux/amd64"}
	source, err := puller.Resolve(t.Context(), nil, imagename.Name{Namespace: "shop", App: "web", Tag: "1"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := source.Open(t.Context(), layer.Digest.String()); err == nil || slices.Contains(source.Blobs, layer.Digest.String()) {
		t.Errorf("the source offers %v, and opening the foreign layer %s gives %v", source.Blobs, layer.Digest, err)
	}
}

func TestPullerAuthorizes(t *testing.T) {
	puller := &registry.Puller{May: func(_ context.Context, who user.Info, verb, namespace string) error {
		if who.GetName() == "system:serviceaccount:shop:reader" && verb == "get" && namespace == "bank" {
			return nil
		}
		return errors.New("denied")
	}}
	authorize := func(account, namespace string) error {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}, Spec: corev1.PodSpec{ServiceAccountName: account}}
		return puller.Authorize(t.Context(), pod, namespace)
	}
	if err := errors.Join(authorize("", "shop"), authorize("reader", "bank")); err != nil {
		t.Error(err)
	}
	const remedy = "peer create rolebinding pull-shop -n bank --clusterrole shoal:image-puller --serviceaccount shop:default"
	if err := authorize("default", "bank"); err == nil || !strings.HasSuffix(err.Error(), remedy) {
		t.Errorf("got %v", err)
	}
	if authorize("", "bank") == nil {
		t.Error("a pod without a service account may use another namespace's images")
	}
}
