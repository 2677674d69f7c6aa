package pods

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
)

const privateImage = "reg.example/team/app:1"

// privateImages is a node on which the pull secret "pull" of any namespace opens privateImage.
func privateImages(t *testing.T, imported ...string) ImagesConfig {
	runtime := podstest.NewEngine(imported...)
	runtime.Private = map[string]engine.Auth{privateImage: {Username: "team", Password: "secret"}}
	secret := func(_ context.Context, namespace, name string) (*corev1.Secret, error) {
		return &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Type: corev1.SecretTypeDockerConfigJson,
			Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte(`{"auths":{"reg.example":{"username":"team","password":"secret"}}}`)},
		}, nil
	}
	return ImagesConfig{
		Engine: sourceEngine{runtime}, Objects: engine.Objects{Secret: secret}, Registry: namespacedRegistry{uid: "1"},
		DataDir: t.TempDir(), Logger: slog.Default(),
	}
}

func podWith(namespace string, secret bool, refs ...string) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}}
	if secret {
		pod.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "pull"}}
	}
	for _, ref := range refs {
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Image: ref})
	}
	return pod
}

func TestImageIDIsNoPermission(t *testing.T) {
	images := NewImages(privateImages(t))
	owner, stranger := podWith("shop", true), podWith("bank", false)
	for ref, open := range map[string]bool{privateImage: false, "reg.example/public:1": true} {
		puller := stranger
		if !open {
			puller = owner
		}
		image, err := images.pull(t.Context(), puller, ref, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, cached := range []engine.Image{image, {ID: image.ID}} { // the second has lost its tag to a newer image
			for _, id := range []string{image.ID, strings.TrimPrefix(image.ID, "sha256:")} {
				if !images.allows(t.Context(), owner, cached, id) || images.allows(t.Context(), stranger, cached, id) != open {
					t.Errorf("%s by its ID, with the names %v: want it open to all: %t", ref, cached.Names, open)
				}
			}
		}
	}
}

func TestPruneKeepsNothingOfOtherNamespaces(t *testing.T) {
	config := privateImages(t, "imported:1", "unused:1", "spared:1")
	images := NewImages(config)
	for _, pod := range []*corev1.Pod{
		podWith("bank", true, "shoal.internal/bank/core:1", privateImage), podWith("edge", true, "shoal.internal/edge/web:1", privateImage),
	} {
		for _, ref := range ImagesOf(pod) {
			if _, err := images.pull(t.Context(), pod, ref, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	stays := podWith("edge", true, "shoal.internal/edge/web:1", "shoal.internal/bank/core:1", privateImage, "imported:1")
	if err := images.Prune(t.Context(), []*corev1.Pod{stays}, func(image engine.Image) bool { return image.Names[0] == "spared:1" }); err != nil {
		t.Fatal(err)
	}
	left, err := config.Engine.ListImages(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, image := range left {
		name := image.Names[0]
		names = append(names, name)
		if restarted := NewImages(config); !restarted.allows(t.Context(), stays, image, name) ||
			name == privateImage && restarted.allows(t.Context(), podWith("edge", false), image, name) {
			t.Errorf("the access to %s has changed", name)
		}
	}
	if want := []string{"imported:1", privateImage, "shoal.internal/edge/web:1", "spared:1"}; !slices.Equal(names, want) {
		t.Errorf("the node has %v, want %v", names, want)
	}
	record, err := os.ReadFile(filepath.Join(config.DataDir, "pulled.json"))
	if err != nil || strings.Contains(string(record), "bank") || strings.Contains(string(record), "hashes") {
		t.Errorf("the record of pulls: %s, %v", record, err)
	}
}
