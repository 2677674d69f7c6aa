package pods

import (
	"context"
	"testing"

	"shoal/runtime/engine"
)

// lateEngine calls stored when an image is on the node, and its pull has not returned.
type lateEngine struct {
	engine.Engine
	stored func(engine.Image)
}

func (e lateEngine) Pull(ctx context.Context, ref string, auth []engine.Auth, progress func(engine.Progress)) (engine.Image, error) {
	image, err := e.Engine.Pull(ctx, ref, auth, progress)
	if err == nil {
		e.stored(image)
	}
	return image, err
}

func TestPrivateImageIsRefusedBeforeItsPullIsRecorded(t *testing.T) {
	config := privateImages(t, "imported:1")
	owner := podWith("shop", true)
	stranger := podWith("bank", false)
	imported, err := config.Engine.Image(t.Context(), "imported:1")
	if err != nil {
		t.Fatal(err)
	}
	var images *Images
	pulls := 0
	config.Engine = lateEngine{config.Engine, func(image engine.Image) {
		pulls++
		for _, ref := range []string{privateImage, image.ID} {
			if images.allows(t.Context(), stranger, image, ref) {
				t.Errorf("pull %d: a pod without credentials may use %s", pulls, ref)
			}
		}
		if !images.allows(t.Context(), stranger, imported, "imported:1") {
			t.Errorf("pull %d holds up an imported image", pulls)
		}
		if pulls == 2 && !images.allows(t.Context(), owner, image, privateImage) {
			t.Error("a second pull holds up the cached image")
		}
	}}
	images = NewImages(config)
	for range 2 {
		image, err := images.pull(t.Context(), owner, privateImage, nil)
		if err != nil || !images.allows(t.Context(), owner, image, privateImage) {
			t.Fatalf("the owner may not use the image after its pull: %v", err)
		}
	}
}
