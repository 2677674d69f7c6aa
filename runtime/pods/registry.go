package pods

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/imagename"
	"shoal/runtime/engine"
)

// Registry is the cluster's own registry. Its images belong to namespaces, and need no pull secret.
type Registry interface {
	// Serves reports whether ref names this registry.
	Serves(ctx context.Context, ref string) bool
	// Authorize returns the reason why a pod may not use the images of a namespace.
	Authorize(ctx context.Context, pod *corev1.Pod, namespace string) error
	// Resolve finds an image of the pod that this node can run.
	Resolve(ctx context.Context, pod *corev1.Pod, name imagename.Name) (engine.ImageSource, error)
}

func (i *Images) pullFromCluster(ctx context.Context, pod *corev1.Pod, ref string, progress func(engine.Progress)) (engine.Image, error) {
	puller, ok := i.cfg.Engine.(engine.SourcePuller)
	if !ok {
		return engine.Image{}, errors.New("this container runtime cannot pull from the cluster's registry")
	}
	name, err := imagename.Parse(ref)
	if err != nil {
		return engine.Image{}, fmt.Errorf("%w: %w", engine.ErrImageInvalid, err)
	}
	var source engine.ImageSource
	if err = i.cfg.Registry.Authorize(ctx, pod, name.Namespace); err == nil {
		source, err = i.cfg.Registry.Resolve(ctx, pod, name)
	}
	if err != nil {
		return engine.Image{}, fmt.Errorf("%w: %s: %w", engine.ErrImagePull, ref, err)
	}
	image, err := puller.PullSource(ctx, ref, source, progress)
	if err != nil {
		return image, err
	}
	if err := i.access.noteOwner(image, ref, name.Namespace); err != nil {
		i.cfg.Logger.Warn("could not record the namespace of an image", "image", ref, "error", err)
	}
	return image, nil
}

// owners returns the namespaces of which one must allow a pod to use a cached image under the name ref. It is empty for an image of another
// registry. A pod can also name a cached image by its ID: that needs an owner's permission unless the image has another origin, too.
func (i *Images) owners(image engine.Image, ref string) []string {
	if i.cfg.Registry == nil {
		return nil
	}
	if strings.TrimPrefix(ref, "sha256:") != strings.TrimPrefix(image.ID, "sha256:") {
		return slices.DeleteFunc([]string{i.owner(image, ref)}, func(namespace string) bool { return namespace == "" })
	}
	namespaces := i.access.owners(image) // the image may have lost its names to newer ones
	for _, name := range slices.Concat(image.Names, image.Digests) {
		namespace := i.owner(image, name)
		if namespace == "" {
			return nil
		}
		namespaces = append(namespaces, namespace)
	}
	return namespaces
}

// owner is the namespace of an image under one name, or "". The record covers the registry's other hostname, even after that has changed.
func (i *Images) owner(image engine.Image, ref string) string {
	if name, err := imagename.Parse(ref); err == nil && imagename.IsLocal(ref) {
		return name.Namespace
	}
	return i.access.owner(image, ref)
}

// noteOwner records that an image came from a namespace of the cluster's registry.
func (a *imageAccess) noteOwner(image engine.Image, ref, namespace string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	key := accessKey(image, ref)
	if err := a.load(); err != nil || a.opened[key].Namespace == namespace {
		return err
	}
	return a.save(key, imageKeys{Namespace: namespace})
}

// owner is what noteOwner recorded for an image under one name. If the records are unreadable, allows refuses every pod.
func (a *imageAccess) owner(image engine.Image, ref string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.load() != nil {
		return ""
	}
	return a.opened[accessKey(image, ref)].Namespace
}

// owners is what noteOwner recorded for an image under any name.
func (a *imageAccess) owners(image engine.Image) (namespaces []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.load() != nil {
		return nil
	}
	for key, keys := range a.opened {
		if keys.Namespace != "" && strings.HasPrefix(key, image.ID+" ") {
			namespaces = append(namespaces, keys.Namespace)
		}
	}
	return namespaces
}
