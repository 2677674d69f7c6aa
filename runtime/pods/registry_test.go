package pods

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/imagename"
	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
)

// namespacedRegistry lets a pod use the images of its own namespace.
type namespacedRegistry struct {
	alias, uid         string
	empty, unreachable bool
}

func (r namespacedRegistry) NamespaceUID(context.Context, string) (string, error) {
	if r.unreachable {
		return "", errors.New("no replica responds")
	}
	return r.uid, nil
}

func (r namespacedRegistry) Serves(_ context.Context, ref string) bool {
	return imagename.IsLocal(ref) || strings.HasPrefix(ref, r.alias+"/")
}

func (namespacedRegistry) Authorize(_ context.Context, pod *corev1.Pod, namespace string) error {
	if pod.Namespace != namespace {
		return errors.New("another namespace")
	}
	return nil
}

func (r namespacedRegistry) Resolve(context.Context, *corev1.Pod, imagename.Name) (engine.ImageSource, error) {
	if r.empty {
		return engine.ImageSource{}, errors.New("no such image")
	}
	return engine.ImageSource{}, nil
}

type sourceEngine struct{ *podstest.Engine }

func (e sourceEngine) PullSource(ctx context.Context, ref string, _ engine.ImageSource, progress func(engine.Progress)) (engine.Image, error) {
	return e.Pull(ctx, ref, nil, progress)
}

func TestRegistryImagesBelongToTheirNamespace(t *testing.T) {
	config := ImagesConfig{
		Engine: sourceEngine{podstest.NewEngine()}, DataDir: t.TempDir(), Logger: slog.Default(),
		Registry: namespacedRegistry{alias: "ui.example.com", uid: "1"},
	}
	owner, stranger := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}}, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "bank"}}
	for _, ref := range []string{"shoal.internal/shop/web:1", "ui.example.com/shop/web:1"} {
		images := NewImages(config)
		if _, err := images.pull(t.Context(), stranger, ref, nil); !errors.Is(err, engine.ErrImagePull) {
			t.Errorf("%s: another namespace pulls with %v", ref, err)
		}
		image, err := images.pull(t.Context(), owner, ref, nil)
		if err != nil {
			t.Fatal(err)
		}
		restarted := config
		restarted.Registry = namespacedRegistry{alias: "changed.example.com", uid: "1"}
		images = NewImages(restarted)
		nameless := engine.Image{ID: image.ID}
		for _, c := range []struct {
			image engine.Image
			ref   string
		}{{image, ref}, {image, image.Digests[0]}, {image, image.ID}, {nameless, strings.TrimPrefix(image.ID, "sha256:")}} {
			if !images.allows(t.Context(), owner, c.image, c.ref) || images.allows(t.Context(), stranger, c.image, c.ref) {
				t.Errorf("%s: the cached image %s is not for its namespace alone", ref, c.ref)
			}
		}
		image.Names = append(image.Names, "docker.io/library/web:1")
		if !images.allows(t.Context(), stranger, image, image.ID) || !images.allows(t.Context(), stranger, image, "web:1") {
			t.Errorf("%s: a push made a public image private", ref)
		}
	}
	// The record of a pull may be lost in a power cut.
	if NewImages(config).allows(t.Context(), stranger, engine.Image{ID: "sha256:unrecorded"}, "shoal.internal/shop/job:1") {
		t.Error("an image without a record is everybody's")
	}
	if _, err := NewImages(config).pull(t.Context(), owner, "shoal.internal/web:1", nil); !errors.Is(err, engine.ErrImageInvalid) {
		t.Errorf("a name without a namespace: %v", err)
	}
}

func TestRegistryImagesDoNotPassToANewNamespace(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}}
	for _, ref := range []string{"shoal.internal/shop/web:1", "ui.example.com/shop/web:1"} {
		registry := &namespacedRegistry{alias: "ui.example.com", uid: "first"}
		config := ImagesConfig{Engine: sourceEngine{podstest.NewEngine()}, Registry: registry, DataDir: t.TempDir(), Logger: slog.Default()}
		image, err := NewImages(config).pull(t.Context(), pod, ref, nil)
		if err != nil {
			t.Fatal(err)
		}
		check := func(when string, want bool) {
			t.Helper()
			for _, name := range []string{ref, image.Digests[0], image.ID} {
				if got := NewImages(config).allows(t.Context(), pod, image, name); got != want {
					t.Errorf("%s: the cached image %s is allowed: %v", when, name, got)
				}
			}
		}
		registry.unreachable = true
		check("without the store", true)

		registry.uid, registry.empty, registry.unreachable = "second", true, false
		check("in a new namespace", false)
		if _, err := NewImages(config).pull(t.Context(), pod, ref, nil); !errors.Is(err, engine.ErrImagePull) {
			t.Errorf("%s: the new namespace pulls with %v", ref, err)
		}
		registry.unreachable = true
		check("in a new namespace without the store", false)

		registry.uid, registry.empty, registry.unreachable = "restored", false, false
		if _, err := NewImages(config).pull(t.Context(), pod, ref, nil); err != nil {
			t.Fatal(err)
		}
		check("after the namespace was restored with its Images", true)
	}
}
