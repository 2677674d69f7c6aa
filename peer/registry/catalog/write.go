package catalog

import (
	"context"
	_ "embed" // the CRDs
	"encoding/json"
	"errors"
	"fmt"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	extensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/typed/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"shoal/internal/sleep"
	"shoal/peer/wire/imageapi"
)

const (
	fieldManager = "shoal-registry"
	writeTimeout = 30 * time.Second
	// establishTimeout is how long a write waits until a new CRD is served.
	establishTimeout = 10 * time.Second
)

//go:embed crds.yaml
var crds []byte

// Catalog reads and writes.
type Catalog struct {
	Reader
	metadata    metadata.Interface
	secrets     typedcorev1.SecretInterface // of all namespaces
	definitions extensions.CustomResourceDefinitionInterface
}

// New returns a catalog that writes with the API server's own permissions.
func New(reader Reader, api *rest.Config) (*Catalog, error) {
	client, err := metadata.NewForConfig(api)
	if err != nil {
		return nil, err
	}
	definitions, err := extensions.NewForConfig(api)
	if err != nil {
		return nil, err
	}
	core, err := typedcorev1.NewForConfig(api)
	if err != nil {
		return nil, err
	}
	return &Catalog{Reader: reader, metadata: client, secrets: core.Secrets(""), definitions: definitions.CustomResourceDefinitions()}, nil
}

func (c *Catalog) resource(resource, namespace string) metadata.ResourceInterface {
	return c.metadata.Resource(schema.GroupVersionResource{Group: imageapi.Group, Version: imageapi.Version, Resource: resource}).Namespace(namespace)
}

// PutImage creates an Image or replaces its spec. Labels and annotations of users stay. Admission errors wrap imageapi.ErrRefused.
func (c *Catalog) PutImage(ctx context.Context, image imageapi.Image) error {
	return c.apply(ctx, imageapi.Images, image.ObjectMeta, image)
}

// PutTag is PutImage for an ImageTag.
func (c *Catalog) PutTag(ctx context.Context, tag imageapi.Tag) error {
	return c.apply(ctx, imageapi.Tags, tag.ObjectMeta, tag)
}

// apply installs the CRDs with the first push, so a cluster that does not use the registry pays nothing for them.
func (c *Catalog) apply(ctx context.Context, resource string, meta metav1.ObjectMeta, object any) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	data, err := json.Marshal(object)
	if err != nil {
		return err
	}
	options := metav1.PatchOptions{FieldManager: fieldManager, Force: new(true)}
	for deadline, installed := time.Now().Add(establishTimeout), false; ; installed = true {
		_, err := c.resource(resource, meta.Namespace).Patch(ctx, meta.Name, types.ApplyPatchType, data, options)
		switch {
		case apierrors.IsForbidden(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err):
			return fmt.Errorf("%w: %w", imageapi.ErrRefused, err)
		case !apierrors.IsNotFound(err) || time.Now().After(deadline):
			return err
		case !installed:
			err = c.install(ctx)
		default:
			err = sleep.For(ctx, 20*time.Millisecond)
		}
		if err != nil {
			return err
		}
	}
}

func (c *Catalog) install(ctx context.Context) error {
	var definitions []*apiextensionsv1.CustomResourceDefinition
	if err := yaml.UnmarshalStrict(crds, &definitions); err != nil {
		return err
	}
	var failed error
	for _, definition := range definitions {
		if _, err := c.definitions.Create(ctx, definition, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			failed = errors.Join(failed, fmt.Errorf("create the CRD %s: %w", definition.Name, err))
		}
	}
	return failed
}

// DeleteImage deletes an Image unless it has changed since it was read.
func (c *Catalog) DeleteImage(ctx context.Context, image imageapi.Image) error {
	return c.delete(ctx, imageapi.Images, image.ObjectMeta)
}

// DeleteTag is DeleteImage for an ImageTag.
func (c *Catalog) DeleteTag(ctx context.Context, tag imageapi.Tag) error {
	return c.delete(ctx, imageapi.Tags, tag.ObjectMeta)
}

func (c *Catalog) delete(ctx context.Context, resource string, meta metav1.ObjectMeta) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	unchanged := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{ResourceVersion: &meta.ResourceVersion}}
	return c.resource(resource, meta.Namespace).Delete(ctx, meta.Name, unchanged)
}
