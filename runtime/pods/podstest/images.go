package podstest

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"shoal/runtime/engine"
)

func digest(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:])
}

func imageOf(ref string) engine.Image {
	return engine.Image{ID: "sha256:" + digest(ref), Names: []string{ref},
		Digests: []string{ref + "@sha256:" + digest("manifest "+ref)}, Size: 1 << 20}
}

// Image implements engine.Images.
func (e *Engine) Image(ctx context.Context, ref string) (engine.Image, error) {
	if err := e.enter(ctx, "image "+ref); err != nil {
		return engine.Image{}, err
	}
	if strings.ToLower(ref) != ref || ref == "" {
		return engine.Image{}, fmt.Errorf("%q: %w", ref, engine.ErrImageInvalid)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	image, have := e.images[ref]
	if !have {
		return engine.Image{}, fmt.Errorf("%q: %w", ref, engine.ErrImageNotFound)
	}
	image.Volumes = e.Declared
	return image, nil
}

// Pull implements engine.Images.
func (e *Engine) Pull(ctx context.Context, ref string, auth []engine.Auth, _ func(engine.Progress)) (engine.Image, error) {
	if err := e.enter(ctx, "pull "+ref); err != nil {
		return engine.Image{}, err
	}
	if e.PullErr != nil {
		if err := e.PullErr(ref); err != nil {
			return engine.Image{}, err
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	image := imageOf(ref)
	if key, private := e.Private[ref]; private {
		if !slices.Contains(auth, key) {
			return engine.Image{}, fmt.Errorf("%s: the registry refuses access: %w", ref, engine.ErrImagePull)
		}
		image.Auth = &key
	}
	e.images[ref] = imageOf(ref)
	return image, nil
}

// Import implements engine.Images: the tarball's text is the reference.
func (e *Engine) Import(ctx context.Context, tarball io.Reader) ([]engine.Image, error) {
	if err := e.enter(ctx, "import"); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(tarball)
	if err != nil {
		return nil, fmt.Errorf("read tarball: %w", err)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.images[string(text)] = imageOf(string(text))
	return []engine.Image{e.images[string(text)]}, nil
}

// ListImages implements engine.Images.
func (e *Engine) ListImages(ctx context.Context) ([]engine.Image, error) {
	if err := e.enter(ctx, "images"); err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var out []engine.Image
	for _, ref := range slices.Sorted(maps.Keys(e.images)) {
		out = append(out, e.images[ref])
	}
	return out, nil
}

// MountImage implements engine.Images.
func (e *Engine) MountImage(ctx context.Context, podUID, volume, ref string) (string, error) {
	dir := "/modelled/" + podUID + "/" + volume
	e.mu.Lock()
	mounted := e.mounted[dir]
	e.mu.Unlock()
	switch {
	case mounted:
		return dir, nil
	case ref == "":
		return "", engine.ErrImageNotFound
	}
	if err := e.enter(ctx, "mount-image "+ref); err != nil {
		return "", err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, have := e.sandboxes[podUID]; !have {
		return "", engine.ErrNotFound
	}
	if e.mounted == nil {
		e.mounted = map[string]bool{}
	}
	e.mounted[dir] = true
	return dir, nil
}

// RemoveImage implements engine.Images.
func (e *Engine) RemoveImage(ctx context.Context, ref string) error {
	if err := e.enter(ctx, "remove-image "+ref); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.images, func(name string, image engine.Image) bool { return name == ref || image.ID == ref })
	return nil
}
