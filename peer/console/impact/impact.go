// Package impact lists the data that a deletion or an update of an object would destroy. The web UI shows the list before it asks for
// confirmation. The package is pure: it follows owner references, namespaces, CRDs and reclaim policies in the objects that it is given.
package impact

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/preview"
	"shoal/peer/wire/setting"
)

// Object is one object of the cluster. Pods, claims, volumes and StatefulSets must have their Go types; for others the metadata is enough.
type Object struct {
	metav1.Object
	Kind     string
	Resource schema.GroupResource
}

// Losses is the effect of one write.
type Losses struct {
	// Items describe the data that is lost, one volume or object each.
	Items []string `json:"items"`
	// Kept describe the data that is lost only after KeptFor, the setting keep-deleted. Until then an undo brings it back.
	Kept    []string `json:"kept,omitempty"`
	KeptFor string   `json:"keptFor,omitempty"`
	// Objects counts by kind the other objects that are deleted.
	Objects map[string]int `json:"objects,omitempty"`
	// Unknown says why Items may be incomplete.
	Unknown string `json:"unknown,omitempty"`
	// Confirm means that the user must type the object's name: for every deletion except that of a replaceable pod without data, and for
	// every update that destroys persistent data.
	Confirm bool `json:"confirm"`
}

// maxItems limits the list, so that the confirmation stays on the screen.
const maxItems = 30

// Of returns the effect of replacing the object before with after, or of deleting it if after is nil. Only objects are named. keep is the
// setting keep-deleted.
func Of(objects []Object, before, after *unstructured.Unstructured, keep time.Duration) *Losses {
	i := slices.IndexFunc(objects, func(o Object) bool {
		return o.Kind == before.GetKind() && o.Resource.Group == before.GroupVersionKind().Group &&
			o.GetNamespace() == before.GetNamespace() && o.GetName() == before.GetName()
	})
	if i < 0 {
		return &Losses{Items: []string{}, Unknown: "the object does not exist, or you may not list its kind", Confirm: true}
	}
	if objects[i].Resource == namespaces && objects[i].GetLabels()[preview.ParentLabel] != "" {
		keep = 0 // no undo restores a preview
	}
	c := newCluster(objects, keep)
	if after == nil {
		c.delete(objects[i])
	} else {
		c.update(objects[i], before, after)
	}
	return c.result()
}

// OfStop returns the persistent data that is lost when the pods of some workloads stop or restart.
func OfStop(objects []Object, stops func(workload Object) bool, keep time.Duration) *Losses {
	c := newCluster(objects, keep)
	var pods []*corev1.Pod
	for _, o := range objects {
		if stops(o) {
			pods = append(pods, c.podsOf(o)...)
		}
	}
	c.losses.Confirm = c.loseHeldClaims(pods, nil)
	return c.result()
}

type cluster struct {
	objects []Object
	keep    time.Duration
	losses  *Losses
}

func newCluster(objects []Object, keep time.Duration) *cluster {
	return &cluster{objects: objects, keep: keep, losses: &Losses{Items: []string{}, Objects: map[string]int{}}}
}

func (c *cluster) result() *Losses {
	for _, list := range []*[]string{&c.losses.Items, &c.losses.Kept} {
		if items := *list; len(items) > maxItems {
			*list = append(items[:maxItems], fmt.Sprintf("and %d more", len(items)-maxItems))
		}
	}
	return c.losses
}

func (c *cluster) count() int { return len(c.losses.Items) + len(c.losses.Kept) }

// loseLater lists data that keep-deleted keeps, if it is on.
func (c *cluster) loseLater(format string, args ...any) {
	if c.keep == 0 {
		c.lose(format, args...)
		return
	}
	c.losses.Kept = append(c.losses.Kept, fmt.Sprintf(format, args...))
	c.losses.KeptFor = setting.KeepDeleted.Format(c.keep)
}

func (c *cluster) lose(format string, args ...any) {
	c.losses.Items = append(c.losses.Items, fmt.Sprintf(format, args...))
}

func nameOf(o metav1.Object) string {
	return strings.TrimPrefix(o.GetNamespace()+"/"+o.GetName(), "/")
}

var (
	namespaces  = corev1.Resource("namespaces")
	nodes       = corev1.Resource("nodes")
	secrets     = corev1.Resource("secrets")
	definitions = schema.GroupResource{Group: "apiextensions.k8s.io", Resource: "customresourcedefinitions"}
	snapshots   = schema.GroupResource{Group: "snapshot.storage.k8s.io", Resource: "volumesnapshots"}
)

// contains reports whether deleting parent deletes o without an owner reference.
func contains(parent, o Object) bool {
	switch parent.Resource {
	case namespaces:
		return o.GetNamespace() == parent.GetName()
	case definitions:
		return o.Resource.String() == parent.GetName()
	case nodes:
		pod, is := o.Object.(*corev1.Pod)
		return is && pod.Spec.NodeName == parent.GetName()
	}
	return deletedWithSet(parent, o)
}

// cascade returns root and everything that the garbage collector and the controllers delete with it, in the order of c.objects.
func (c *cluster) cascade(root Object) (all []Object) {
	deleted, uids := make([]bool, len(c.objects)), map[types.UID]bool{}
	for queue := []Object{root}; len(queue) > 0; {
		var parents []Object
		for _, o := range queue {
			uids[o.GetUID()] = true
			if slices.Contains([]string{"Namespace", "CustomResourceDefinition", "Node", "StatefulSet"}, o.Kind) {
				parents = append(parents, o)
			}
		}
		queue = nil
		for i, o := range c.objects {
			owners := o.GetOwnerReferences()
			orphaned := len(owners) > 0 && !slices.ContainsFunc(owners, func(owner metav1.OwnerReference) bool { return !uids[owner.UID] })
			if !deleted[i] && (o == root || orphaned || slices.ContainsFunc(parents, func(parent Object) bool { return contains(parent, o) })) {
				deleted[i], queue = true, append(queue, o)
			}
		}
	}
	for i, o := range c.objects {
		if deleted[i] {
			all = append(all, o)
		}
	}
	return all
}

func (c *cluster) delete(root Object) {
	all := c.cascade(root)
	var pods []*corev1.Pod
	for _, o := range all {
		switch typed := o.Object.(type) {
		case *corev1.PersistentVolumeClaim:
			c.loseClaim(typed, c.users(typed, all))
		case *corev1.PersistentVolume:
			c.loseVolume(typed)
		case *corev1.Pod:
			pods = append(pods, typed)
		}
		switch o.Resource {
		case secrets:
			c.loseLater("Secret %s: its content", nameOf(o))
		case snapshots:
			c.lose("VolumeSnapshot %s: its data, unless its deletionPolicy is Retain", nameOf(o))
		case nodes:
			c.loseLocalVolumes(o.GetName())
		}
		if o != root && o.Kind != "Event" {
			c.losses.Objects[o.Kind]++
		}
	}
	if root.Resource == definitions && len(all) > 1 {
		c.lose("every object of %s, in all namespaces", root.GetName())
	}
	c.loseHeldClaims(pods, all)
	c.loseEmptyDirs(pods, "")
	_, isPod := root.Object.(*corev1.Pod)
	c.losses.Confirm = !isPod || metav1.GetControllerOfNoCopy(root) == nil || c.count() > 0
}

func field(o *unstructured.Unstructured, path ...string) any {
	value, _, _ := unstructured.NestedFieldNoCopy(o.Object, path...) // a path of the wrong type is an absent field
	return value
}
