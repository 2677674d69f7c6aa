// Package placement defines the inputs and outputs of all decisions about pods.
//
// A View is a shard leader's indexed snapshot of its namespaces and of all nodes. It receives objects as they commit and maintains its aggregates
// incrementally, so a change costs the same with 3 nodes as with 5,000. It also records what each change affects, so that only those workloads and
// Services are planned again.
//
// The subpackages are pure functions of (View, now). They return decisions or Changes, never modify the View, and use no clock, randomness or I/O.
// Generated names and tie breaks are hashes of identities.
//
// Load all objects into a View, nodes first, before the first decision: a node that the View lacks counts as deleted.
//
// A View is not safe for concurrent use. It shares the objects that it is given, so they must not be modified afterwards.
package placement

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	resourcev1 "k8s.io/api/resource/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/guest"
)

// Object is any API object: metadata and kind.
type Object interface {
	metav1.Object
	runtime.Object
}

// View is an indexed snapshot of one shard's objects and of all nodes.
type View struct {
	nodes    map[string]*Node // includes nodes known only from pods or usage reports
	slots    []*Node          // nodes that have an object, in no particular order
	names    []string         // names of slots, sorted; nil after a change
	ring     []int32          // slots by hash; nil after a change
	zones    map[string]int   // number of nodes with an object, by zone
	troubled map[string]*Node // see Troubled
	// topologies caches the results of Topology by label; nil after a change.
	topologies map[string]*Topology

	pods    map[types.NamespacedName]*Pod
	podsIn  map[string]map[string]*Pod
	podsOf  map[types.UID]map[types.NamespacedName]*Pod // by controller
	jobPods map[types.NamespacedName]map[string]*Pod    // by the name of the controlling Job, even if deleted
	orphans map[string]map[string]*Pod                  // by namespace: pods without a controller
	pending map[types.NamespacedName]*Pod               // unbound, unfinished, not terminating; ours to schedule
	ended   map[types.NamespacedName]*Pod               // finished, or terminating without a node

	hopeful   map[types.NamespacedName]*Pod            // pending pods that other pods' placement can help
	nominated map[string]map[types.NamespacedName]*Pod // by node: pending pods for which capacity is held
	condemned map[types.NamespacedName]*Pod            // see Condemned
	members   map[types.NamespacedName]map[string]*Pod // by pod group; see Members
	gated     map[string]map[string]*Pod               // by namespace; see Gated

	labelSets    map[string]map[string]*LabelSet // by namespace and labels
	affinitySets map[string]*AffinitySet         // by affinity key
	claimUsers   map[claimKey]int

	imageNodes map[string]int // image name → nodes that have it

	Namespaces      Table[*corev1.Namespace]
	PriorityClasses Table[*schedulingv1.PriorityClass]
	Volumes         Table[*corev1.PersistentVolume]
	Claims          Table[*corev1.PersistentVolumeClaim]
	StorageClasses  Table[*storagev1.StorageClass]
	CSINodes        Table[*storagev1.CSINode]
	CSIDrivers      Table[*storagev1.CSIDriver]
	CSICapacities   Table[*storagev1.CSIStorageCapacity]
	Attachments     Table[*storagev1.VolumeAttachment]
	DeviceClaims    Table[*resourcev1.ResourceClaim]
	DeviceClasses   Table[*resourcev1.DeviceClass]
	DeviceSlices    Table[*resourcev1.ResourceSlice]
	DeviceTaints    Table[*resourcev1.DeviceTaintRule]
	Services        Table[*corev1.Service]
	Endpoints       Table[*corev1.Endpoints] //nolint:staticcheck // still served and written for old clients
	EndpointSlices  Table[*discoveryv1.EndpointSlice]
	Deployments     Table[*appsv1.Deployment]
	ReplicaSets     Table[*appsv1.ReplicaSet]
	Replication     Table[*corev1.ReplicationController]
	StatefulSets    Table[*appsv1.StatefulSet]
	DaemonSets      Table[*appsv1.DaemonSet]
	Jobs            Table[*batchv1.Job]
	CronJobs        Table[*batchv1.CronJob]
	Revisions       Table[*appsv1.ControllerRevision]
	Budgets         Table[*policyv1.PodDisruptionBudget]
	PodGroups       Table[*schedulingv1beta1.PodGroup]

	guests          int // number of guest nodes
	guestNamespaces guest.Namespaces
	misplaced       map[types.NamespacedName]*Pod // see Misplaced

	balancers balancers
	devices   devices
	aim       aim

	othersBudgets      []*policyv1.PodDisruptionBudget // see LearnOthersBudgets
	othersBudgetsKnown bool

	dirty    map[Ref]struct{}
	failures map[types.UID]failure // by controller
	scales   map[types.UID]Scale   // of custom resources that have pods
}

// NewView returns an empty view.
func NewView() *View {
	return &View{
		nodes:        map[string]*Node{},
		zones:        map[string]int{},
		troubled:     map[string]*Node{},
		pods:         map[types.NamespacedName]*Pod{},
		podsIn:       map[string]map[string]*Pod{},
		podsOf:       map[types.UID]map[types.NamespacedName]*Pod{},
		jobPods:      map[types.NamespacedName]map[string]*Pod{},
		orphans:      map[string]map[string]*Pod{},
		pending:      map[types.NamespacedName]*Pod{},
		labelSets:    map[string]map[string]*LabelSet{},
		affinitySets: map[string]*AffinitySet{},
		claimUsers:   map[claimKey]int{},
		hopeful:      map[types.NamespacedName]*Pod{},
		nominated:    map[string]map[types.NamespacedName]*Pod{},
		ended:        map[types.NamespacedName]*Pod{},
		condemned:    map[types.NamespacedName]*Pod{},
		members:      map[types.NamespacedName]map[string]*Pod{},
		gated:        map[string]map[string]*Pod{},
		misplaced:    map[types.NamespacedName]*Pod{},
		imageNodes:   map[string]int{},
		balancers:    balancers{own: map[types.NamespacedName]*corev1.Service{}},
		dirty:        map[Ref]struct{}{},
		failures:     map[types.UID]failure{},
		scales:       map[types.UID]Scale{},
	}
}

// Upsert records the current version of an object. It reports false for kinds that the view does not keep. It also ignores a Node without a
// name, which a corrupt store might hold, because decisions use the empty name for "no node".
func (v *View) Upsert(obj Object) bool {
	switch o := obj.(type) {
	case *corev1.Pod:
		v.upsertPod(o)
	case *corev1.Node:
		if o.Name == "" {
			return false
		}
		v.upsertNode(o)
	default:
		if !v.put(obj) {
			return false
		}
		v.touch(obj)
	}
	return true
}

// Delete removes an object, identified by kind, namespace and name. It reports false for a kind that the view does not keep. Deleting an
// unknown object does nothing.
func (v *View) Delete(obj Object) bool {
	switch o := obj.(type) {
	case *corev1.Pod:
		v.deletePod(keyOf(o))
	case *corev1.Node:
		v.deleteNode(o.Name)
	default:
		old, known := v.remove(obj)
		if !known {
			return false
		}
		if old != nil {
			delete(v.failures, old.GetUID())
			v.touch(old)
		}
	}
	return true
}

// put stores an object of a kind that needs no aggregate.
func (v *View) put(obj Object) bool {
	switch o := obj.(type) {
	case *corev1.Namespace:
		v.putNamespace(o)
	case *schedulingv1.PriorityClass:
		v.PriorityClasses.put(o)
	case *corev1.PersistentVolume:
		v.Volumes.put(o)
	case *corev1.PersistentVolumeClaim:
		v.Claims.put(o)
	case *storagev1.StorageClass:
		v.StorageClasses.put(o)
	case *storagev1.CSINode:
		v.CSINodes.put(o)
	case *storagev1.CSIDriver:
		v.CSIDrivers.put(o)
	case *storagev1.CSIStorageCapacity:
		v.CSICapacities.put(o)
	case *storagev1.VolumeAttachment:
		v.Attachments.put(o)
	case *resourcev1.ResourceClaim:
		v.DeviceClaims.put(o)
	case *resourcev1.DeviceClass:
		v.DeviceClasses.put(o)
	case *resourcev1.ResourceSlice:
		v.dropSlice(o.Name)
		v.noteSlice(o, 1)
		v.DeviceSlices.put(o)
	case *resourcev1.DeviceTaintRule:
		v.DeviceTaints.put(o)
	case *corev1.Service:
		v.noteBalancer(o, false)
		v.Services.put(o)
	case *corev1.Endpoints: //nolint:staticcheck // see View.Endpoints
		v.Endpoints.put(o)
	case *discoveryv1.EndpointSlice:
		v.EndpointSlices.put(o)
	case *appsv1.Deployment:
		v.Deployments.put(o)
	case *appsv1.ReplicaSet:
		v.ReplicaSets.put(o)
	case *corev1.ReplicationController:
		v.Replication.put(o)
	case *appsv1.StatefulSet:
		v.StatefulSets.put(o)
	case *appsv1.DaemonSet:
		v.DaemonSets.put(o)
	case *batchv1.Job:
		v.Jobs.put(o)
	case *batchv1.CronJob:
		v.CronJobs.put(o)
	case *appsv1.ControllerRevision:
		v.Revisions.put(o)
	case *policyv1.PodDisruptionBudget:
		v.Budgets.put(o)
	case *schedulingv1beta1.PodGroup:
		v.PodGroups.put(o)
	default:
		return false
	}
	return true
}

// remove deletes an object from its table and returns the stored version.
func (v *View) remove(obj Object) (old Object, known bool) {
	switch o := obj.(type) {
	case *corev1.Namespace:
		defer v.touchGuests(o.Name)
		return removed(&v.Namespaces, o)
	case *schedulingv1.PriorityClass:
		return removed(&v.PriorityClasses, o)
	case *corev1.PersistentVolume:
		return removed(&v.Volumes, o)
	case *corev1.PersistentVolumeClaim:
		return removed(&v.Claims, o)
	case *storagev1.StorageClass:
		return removed(&v.StorageClasses, o)
	case *storagev1.CSINode:
		return removed(&v.CSINodes, o)
	case *storagev1.CSIDriver:
		return removed(&v.CSIDrivers, o)
	case *storagev1.CSIStorageCapacity:
		return removed(&v.CSICapacities, o)
	case *storagev1.VolumeAttachment:
		return removed(&v.Attachments, o)
	case *resourcev1.ResourceClaim:
		return removed(&v.DeviceClaims, o)
	case *resourcev1.DeviceClass:
		return removed(&v.DeviceClasses, o)
	case *resourcev1.ResourceSlice:
		v.dropSlice(o.Name)
		return removed(&v.DeviceSlices, o)
	case *resourcev1.DeviceTaintRule:
		return removed(&v.DeviceTaints, o)
	case *corev1.Service:
		v.noteBalancer(o, true)
		return removed(&v.Services, o)
	case *corev1.Endpoints: //nolint:staticcheck // see View.Endpoints
		return removed(&v.Endpoints, o)
	case *discoveryv1.EndpointSlice:
		return removed(&v.EndpointSlices, o)
	case *appsv1.Deployment:
		return removed(&v.Deployments, o)
	case *appsv1.ReplicaSet:
		return removed(&v.ReplicaSets, o)
	case *corev1.ReplicationController:
		return removed(&v.Replication, o)
	case *appsv1.StatefulSet:
		return removed(&v.StatefulSets, o)
	case *appsv1.DaemonSet:
		return removed(&v.DaemonSets, o)
	case *batchv1.Job:
		return removed(&v.Jobs, o)
	case *batchv1.CronJob:
		return removed(&v.CronJobs, o)
	case *appsv1.ControllerRevision:
		return removed(&v.Revisions, o)
	case *policyv1.PodDisruptionBudget:
		return removed(&v.Budgets, o)
	case *schedulingv1beta1.PodGroup:
		return removed(&v.PodGroups, o)
	default:
		return nil, false
	}
}

func removed[T Object](t *Table[T], o T) (Object, bool) {
	if old, ok := t.delete(keyOf(o)); ok {
		return old, true
	}
	return nil, true
}

func keyOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}
