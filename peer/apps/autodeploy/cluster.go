package autodeploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"

	"shoal/internal/sleep"
)

// fieldManager is the same on all peers, so that peers with identical directories send identical server-side applies.
const fieldManager = "shoal-folder"

// keepAnnotation is Helm's annotation: an object that has it with the value keep is not pruned when its file is removed.
const keepAnnotation = "helm.sh/resource-policy"

// cluster holds the API clients of one reconcile pass. It is created only when there is work, because its discovery cache takes memory.
type cluster struct {
	node    string
	client  kubernetes.Interface
	objects dynamic.Interface
	labels  metadata.Interface // reads objects without their content
	mapper  *restmapper.DeferredDiscoveryRESTMapper
	// defined maps the kinds whose CRDs were just applied to the deadline for the API to serve them.
	defined map[schema.GroupKind]time.Time
}

func connect(config *rest.Config, node string) (*cluster, error) {
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	objects, err := dynamic.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	labels, err := metadata.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return &cluster{
		node: node, client: client, objects: objects, labels: labels, defined: map[schema.GroupKind]time.Time{},
		mapper: restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(client.Discovery())),
	}, nil
}

// timeout bounds the wait for something that is about to exist: the Node of a new peer, or a kind whose CRD was just applied.
const timeout = 10 * time.Second

// pause is the poll interval of that wait.
const pause = 100 * time.Millisecond

func (c *cluster) owner(ctx context.Context) (node *corev1.Node, err error) {
	err = sleep.Retry(ctx, sleep.Retries{Every: pause, Timeout: timeout, If: apierrors.IsNotFound}, func() (err error) {
		node, err = c.client.CoreV1().Nodes().Get(ctx, c.node, metav1.GetOptions{})
		return err
	})
	return node, err
}

// errNoKind reports an object of a kind that is not defined, or not yet.
var errNoKind = errors.New("the cluster knows no kind")

// resource returns the client for the entry's kind and namespace.
func (c *cluster) resource(entry Entry) (dynamic.ResourceInterface, error) {
	mapping, err := c.mapper.RESTMapping(schema.GroupKind{Group: entry.Group, Kind: entry.Kind}, entry.Version)
	if meta.IsNoMatchError(err) {
		return nil, fmt.Errorf("%w %s in %s", errNoKind, entry.Kind, schema.GroupVersion{Group: entry.Group, Version: entry.Version})
	}
	if err != nil {
		return nil, err
	}
	objects := c.objects.Resource(mapping.Resource)
	if mapping.Scope.Name() == meta.RESTScopeNameRoot {
		return objects, nil
	}
	return objects.Namespace(namespaceOf(entry)), nil
}

func namespaceOf(entry Entry) string {
	if entry.Namespace == "" {
		return metav1.NamespaceDefault
	}
	return entry.Namespace
}

// exists reports whether the object exists, regardless of its creator.
func (c *cluster) exists(ctx context.Context, entry Entry) (bool, error) {
	resource, err := c.resource(entry)
	if errors.Is(err, errNoKind) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	_, err = resource.Get(ctx, entry.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// apply applies a manifest. If another manifest has just defined its kind, apply retries until the API serves that kind.
func (c *cluster) apply(ctx context.Context, m manifest) error {
	return sleep.Retry(ctx, sleep.Retries{
		Every: pause, Timeout: time.Until(c.defined[schema.GroupKind{Group: m.Group, Kind: m.Kind}]),
		If:     func(err error) bool { return errors.Is(err, errNoKind) || apierrors.IsNotFound(err) },
		Report: func(error, time.Duration) { c.mapper.Reset() }, // the next attempt reads the kinds again
	}, func() error { return c.applyOnce(ctx, m) })
}

func (c *cluster) applyOnce(ctx context.Context, m manifest) error {
	resource, err := c.resource(m.Entry)
	if err != nil {
		return err
	}
	force := true
	_, err = resource.Patch(ctx, m.Name, types.ApplyPatchType, m.content, metav1.PatchOptions{
		FieldManager: fieldManager, Force: &force, FieldValidation: metav1.FieldValidationStrict,
	})
	if err != nil || m.Kind != "CustomResourceDefinition" {
		return err
	}
	var definition struct {
		Spec struct {
			Group string
			Names struct{ Kind string }
		}
	}
	if err := json.Unmarshal(m.content, &definition); err != nil {
		return err
	}
	c.defined[schema.GroupKind{Group: definition.Spec.Group, Kind: definition.Spec.Names.Kind}] = time.Now().Add(timeout)
	return nil
}

// errKept reports an object that stays although its file is gone.
var errKept = errors.New("the object is kept")

// remove deletes an object, or returns errKept.
func (c *cluster) remove(ctx context.Context, entry Entry) error {
	resource, err := c.resource(entry)
	if errors.Is(err, errNoKind) {
		return nil // deleted with its CRD
	}
	if err != nil {
		return err
	}
	object, err := resource.Get(ctx, entry.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if object.GetAnnotations()[keepAnnotation] == "keep" {
		return errKept
	}
	if stays, err := Spare(ctx, c.client, object); err != nil || stays {
		return cmp.Or(err, errKept)
	}
	background, uid := metav1.DeletePropagationBackground, object.GetUID()
	err = resource.Delete(ctx, entry.Name, metav1.DeleteOptions{PropagationPolicy: &background, Preconditions: &metav1.Preconditions{UID: &uid}})
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// apiMessage returns the status message of an API error, or the text of any other error.
func apiMessage(err error) string {
	var status apierrors.APIStatus
	if errors.As(err, &status) && status.Status().Message != "" {
		return status.Status().Message
	}
	return err.Error()
}
