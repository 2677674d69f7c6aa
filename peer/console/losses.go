package console

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"shoal/peer/console/impact"
	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
)

// intendedWrite is the request body of manifests/losses.
type intendedWrite struct {
	// Before and After are manifests. After is empty for a deletion.
	Before string `json:"before"`
	After  string `json:"after"`
	// Kind and Group identify the scaled object if the manifests are of its Scale.
	Kind  string `json:"kind"`
	Group string `json:"group"`
}

func (w intendedWrite) parse(manifest string) (*unstructured.Unstructured, error) {
	objects, err := readManifests(strings.NewReader(manifest))
	if err != nil {
		return nil, err
	}
	o := &unstructured.Unstructured{Object: objects[0]}
	if w.Kind != "" {
		o.SetGroupVersionKind(schema.GroupVersionKind{Group: w.Group, Version: "v1", Kind: w.Kind})
	}
	return o, nil
}

// losses lists the data that a write would destroy, as far as the user may list it. It writes nothing.
func (q *question) losses() (any, error) {
	var write intendedWrite
	var before, after *unstructured.Unstructured
	err := json.NewDecoder(io.LimitReader(q.request.Body, 3*largestManifest)).Decode(&write)
	if err == nil {
		before, err = write.parse(write.Before)
	}
	if err == nil && write.After != "" {
		after, err = write.parse(write.After)
	}
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	namespace := before.GetNamespace()
	if before.GroupVersionKind() == corev1.SchemeGroupVersion.WithKind("Namespace") {
		namespace = before.GetName()
	}
	objects, err := q.objects(namespace)
	if err != nil {
		return nil, err
	}
	keep, err := q.Records.KeepDeleted(q.ctx)
	if err != nil {
		return nil, err
	}
	losses := impact.Of(objects, before, after, keep)
	for _, resource := range []string{"persistentvolumeclaims", "pods"} {
		if (after == nil || before.GetKind() == "StatefulSet") && !q.may(corev1.Resource(resource), namespace) {
			losses.Unknown, losses.Confirm = fmt.Sprintf("you may not list %s", resource), true
		}
	}
	return losses, nil
}

// lossesOfStop lists the persistent data that goes with the pods which an operation stops or replaces.
func (q *question) lossesOfStop(namespace string, tasks []diagnose.Task) (*impact.Losses, error) {
	objects, err := q.objects(namespace)
	if err != nil {
		return nil, err
	}
	keep, err := q.Records.KeepDeleted(q.ctx)
	return impact.OfStop(objects, func(o impact.Object) bool {
		return slices.ContainsFunc(tasks, func(task diagnose.Task) bool {
			return task.Service.Kind == o.Kind && task.Service.Name == o.GetName() && (task.Until == diagnose.PodsGone || len(task.Replaces) > 0)
		})
	}, keep), err
}

// objects reads the current objects of every kind that the user may list: those of one namespace with its Namespace and all volumes, or
// with "" all of them. The shared snapshot has only the kinds that diagnosis needs, and any kind can own a claim.
func (q *question) objects(namespace string) (objects []impact.Object, err error) {
	scopes := []history.Scope{allObjects}
	if namespace != "" {
		scopes = []history.Scope{
			{Prefixes: allObjects.Prefixes, Namespace: namespace},
			{Prefixes: []string{feed.Namespaces + namespace, feed.Registry + "persistentvolumes/"}, Meta: true},
		}
	}
	seen := map[string]bool{} // the first scope covers all shards if the namespace is unknown
	for _, scope := range scopes {
		stored, err := q.History.State(q.ctx, scope, q.Host.Now())
		if err != nil {
			return nil, err
		}
		for _, kv := range stored {
			ref, resource, known := diagnose.Identify(kv)
			if !known || seen[kv.Key] || ref.Kind == "Event" || namespace != "" && ref.Namespace != "" && ref.Namespace != namespace ||
				!q.may(resource, ref.Namespace) {
				continue
			}
			seen[kv.Key] = true
			objects = append(objects, impact.Object{Object: diagnose.Metadata(ref, kv), Kind: ref.Kind, Resource: resource})
		}
	}
	return objects, nil
}
