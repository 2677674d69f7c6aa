package model

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/placement"
)

// shard is the outside view of one raft group, whose members are in replica.go. An entry that any replica has applied is committed, and everything
// that watches the shard reads the committed state from here.
type shard struct {
	pods       podSpecs
	model      *Model
	number     uint64
	replicas   []*replica // including those that are gone
	assignment shardmap.Assignment
	assignedAt store.Revision
	reassigned time.Duration // when the assignment last changed
	leads      *replica      // the leader that reaches a quorum, or nil
	leader     *node         // its node
	term       uint64
	voters     int // according to the newest membership change
	voterIDs   []uint64

	clockViolated bool     // the clock checker has reported this shard
	index         uint64   // of the last entry that any replica has applied
	digests       []uint64 // of the last entries' effects, the newest last
	objects       map[string]placement.Object
	sorted        []string                               // the keys of objects; nil after a create or delete
	intents       map[store.RequestID][]placement.Change // of the transactions in flight, for the checkers
}

const (
	podPrefix    = "/registry/pods/"
	daemonPrefix = "/registry/daemonsets/"
	budgetPrefix = "/registry/poddisruptionbudgets/"
)

// kinds lists the kinds that the model knows, each with its key prefix in the API's storage and a constructor.
var kinds = []struct {
	prefix string
	make   func() placement.Object
}{
	{"/registry/minions/", func() placement.Object { return &corev1.Node{} }},
	{"/registry/namespaces/", func() placement.Object { return &corev1.Namespace{} }},
	{"/registry/services/specs/", func() placement.Object { return &corev1.Service{} }},
	{"/registry/services/endpoints/", func() placement.Object { return &corev1.Endpoints{} }}, //nolint:staticcheck // still written for old clients
	{"/registry/endpointslices/", func() placement.Object { return &discoveryv1.EndpointSlice{} }},
	{"/registry/deployments/", func() placement.Object { return &appsv1.Deployment{} }},
	{"/registry/replicasets/", func() placement.Object { return &appsv1.ReplicaSet{} }},
	{"/registry/statefulsets/", func() placement.Object { return &appsv1.StatefulSet{} }},
	{podPrefix, func() placement.Object { return &corev1.Pod{} }},
	{"/registry/controllerrevisions/", func() placement.Object { return &appsv1.ControllerRevision{} }},
	{daemonPrefix, func() placement.Object { return &appsv1.DaemonSet{} }},
	{jobPrefix, func() placement.Object { return &batchv1.Job{} }},
	{budgetPrefix, func() placement.Object { return &policyv1.PodDisruptionBudget{} }},
	{"/registry/persistentvolumes/", func() placement.Object { return &corev1.PersistentVolume{} }},
	{"/registry/persistentvolumeclaims/", func() placement.Object { return &corev1.PersistentVolumeClaim{} }},
	{"/registry/storageclasses/", func() placement.Object { return &storagev1.StorageClass{} }},
	// Only live clusters have the rest.
	{"/registry/controllers/", func() placement.Object { return &corev1.ReplicationController{} }},
	{"/registry/priorityclasses/", func() placement.Object { return &schedulingv1.PriorityClass{} }},
	{"/registry/csinodes/", func() placement.Object { return &storagev1.CSINode{} }},
	{"/registry/csidrivers/", func() placement.Object { return &storagev1.CSIDriver{} }},
}

// prefixes maps the types in kinds to their key prefixes.
var prefixes = func() map[reflect.Type]string {
	byType := map[reflect.Type]string{}
	for _, kind := range kinds {
		byType[reflect.TypeOf(kind.make())] = kind.prefix
	}
	return byType
}()

func keyOf(o placement.Object) string {
	key, known := knownKey(o)
	if !known {
		panic(fmt.Sprintf("the model has no kind %T", o))
	}
	return key
}

func knownKey(o placement.Object) (key string, known bool) {
	prefix, known := prefixes[reflect.TypeOf(o)]
	if o.GetNamespace() == "" {
		return prefix + o.GetName(), known
	}
	return prefix + o.GetNamespace() + "/" + o.GetName(), known
}

// codec is the protobuf encoding that every API object implements.
type codec interface {
	Marshal() ([]byte, error)
	Unmarshal([]byte) error
}

func encode(o placement.Object) []byte {
	o.SetResourceVersion("")
	b, err := o.(codec).Marshal()
	if err != nil {
		panic(err) // the model built the object
	}
	return b
}

func (s *shard) decode(key string, value []byte, at store.Revision) placement.Object {
	if strings.HasPrefix(key, podPrefix) {
		return s.pods.decode(value, at)
	}
	o := decode(key, value, at)
	switch o := o.(type) {
	case *discoveryv1.EndpointSlice:
		s.shareSlice(o)
	case *corev1.Endpoints: //nolint:staticcheck // see kinds
		s.shareEndpoints(o)
	}
	return o
}

func decode(key string, value []byte, at store.Revision) placement.Object {
	for _, kind := range kinds {
		if strings.HasPrefix(key, kind.prefix) {
			o := kind.make()
			if err := o.(codec).Unmarshal(value); err != nil {
				panic(err)
			}
			o.SetResourceVersion(at.String())
			return o
		}
	}
	panic("the model has no kind for the key " + key)
}

// draft is a transaction under construction. It reads its own writes.
type draft struct {
	shard      *shard
	now        time.Time
	conditions []store.Condition
	order      []string
	want       map[string]placement.Object // nil value: deleted
}

func (d *draft) get(key string) placement.Object {
	if o, written := d.want[key]; written {
		return o
	}
	o := d.shard.objects[key]
	condition := store.Condition{Key: key}
	if o != nil {
		condition.Revision = revision(o)
	}
	d.conditions = append(d.conditions, condition)
	d.order = append(d.order, key)
	d.want[key] = o
	return o
}

// written is a change that a shard has committed.
type written struct {
	store.Event
	before, now placement.Object // before is nil for a create, and now for a delete
}

// transaction applies changes by the API's rules. It returns a transaction that is conditional on the objects being unchanged, or the API's error.
func (s *shard) transaction(changes []placement.Change, now time.Time) (store.Transaction, error) {
	d := &draft{shard: s, now: now, want: map[string]placement.Object{}}
	for _, c := range changes {
		if err := d.apply(c); err != nil {
			return store.Transaction{}, err
		}
	}
	tx := store.Transaction{Conditions: d.conditions}
	for _, key := range d.order {
		switch o := d.want[key]; {
		case o == nil:
			tx.Ops = append(tx.Ops, store.Op{Key: key, Delete: true})
		case o != s.objects[key]:
			tx.Ops = append(tx.Ops, store.Op{Key: key, Value: encode(o)})
		}
	}
	return tx, nil
}

// keys returns the sorted keys of the shard's objects. They are cached, because every new leader reads the meta shard's nodes.
func (s *shard) keys() []string {
	if s.sorted == nil {
		s.sorted = slices.Sorted(maps.Keys(s.objects))
	}
	return s.sorted
}

// applyEvents decodes committed events into the shard's objects.
func (s *shard) applyEvents(events []store.Event) []written {
	all := make([]written, 0, len(events))
	for _, event := range events {
		if !isObject(event.Key) {
			continue
		}
		w := written{Event: event, before: s.objects[event.Key]}
		if event.Delete || w.before == nil {
			s.sorted = nil
		}
		if event.Delete {
			delete(s.objects, event.Key)
		} else {
			w.now = s.decode(event.Key, event.Value, event.Revision)
			s.objects[event.Key] = w.now
		}
		all = append(all, w)
	}
	return all
}

// conflict returns the API's error for a concurrent write.
func conflict(format string, args ...any) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{Reason: metav1.StatusReasonConflict, Message: fmt.Sprintf(format, args...)}}
}

func (d *draft) apply(c placement.Change) error {
	key := keyOf(c.Object)
	stored := d.get(key)
	if c.Verb == placement.Create {
		if stored != nil {
			return conflict("%s exists", key)
		}
		o := copyOf(c.Object)
		o.SetCreationTimestamp(metav1.NewTime(d.now))
		o.SetGeneration(1)
		if o.GetUID() == "" {
			o.SetUID(placement.NewNames(key, d.now.String()).UID())
		}
		if pod, ok := o.(*corev1.Pod); ok {
			pod.Status = corev1.PodStatus{Phase: corev1.PodPending}
		}
		d.want[key] = o
		return nil
	}
	switch {
	case stored == nil:
		return conflict("%s does not exist", key)
	case c.UID != "" && c.UID != stored.GetUID():
		return conflict("%s is another one by now", key)
	case c.ResourceVersion != "" && c.ResourceVersion != stored.GetResourceVersion():
		return conflict("%s has changed", key)
	}
	switch c.Verb {
	case placement.Update:
		o := copyOf(c.Object)
		copyStatus(o, stored)
		if specChanged(o, stored) {
			o.SetGeneration(stored.GetGeneration() + 1)
		}
		d.want[key] = o
		if o.GetDeletionTimestamp() != nil && len(o.GetFinalizers()) == 0 && ptr.Deref(o.GetDeletionGracePeriodSeconds(), 0) == 0 {
			d.want[key] = nil // the last finalizer is gone
		}
	case placement.UpdateStatus:
		o := d.own(key, stored)
		copyStatus(o, c.Object)
		o.SetAnnotations(c.Object.GetAnnotations())
		d.want[key] = o
	case placement.Bind:
		pod := copyOf(stored).(*corev1.Pod)
		if pod.Spec.NodeName != "" || pod.DeletionTimestamp != nil {
			return conflict("%s cannot be bound any more", key)
		}
		pod.Spec.NodeName = c.Object.(*corev1.Pod).Spec.NodeName
		d.want[key] = pod
	case placement.Delete:
		d.delete(key, stored, c.GracePeriodSeconds)
	}
	return nil
}

// own returns an object that the draft may modify: a copy if o is the stored object, or else o itself.
func (d *draft) own(key string, o placement.Object) placement.Object {
	if o != d.shard.objects[key] {
		return o
	}
	return copyOf(o)
}

// delete deletes an object; a bound pod is deleted gracefully, by its node. An object stays until its last finalizer is removed.
func (d *draft) delete(key string, stored placement.Object, seconds *int64) {
	pod, ok := stored.(*corev1.Pod)
	atOnce := !ok || pod.Spec.NodeName == "" || placement.Finished(pod) || seconds != nil && *seconds == 0
	if atOnce && len(stored.GetFinalizers()) == 0 {
		d.want[key] = nil
		return
	}
	if stored.GetDeletionTimestamp() != nil && (!atOnce || ptr.Deref(stored.GetDeletionGracePeriodSeconds(), 0) == 0) {
		return
	}
	pod = copyOf(pod).(*corev1.Pod)
	grace := ptr.Deref(pod.Spec.TerminationGracePeriodSeconds, 30)
	if atOnce {
		grace = 0
	}
	at := metav1.NewTime(d.now.Add(time.Duration(grace) * time.Second))
	pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds = &at, &grace
	d.want[key] = pod
}

// copyOf returns a shallow copy of o. That is safe because a draft only sets top-level fields and is then encoded. Deep copies would dominate the
// start of a large cluster.
func copyOf(o placement.Object) placement.Object {
	switch o := o.(type) {
	case *corev1.Node:
		return ptr.To(*o)
	case *corev1.Namespace:
		return ptr.To(*o)
	case *corev1.Service:
		return ptr.To(*o)
	case *corev1.Endpoints: //nolint:staticcheck // see kinds
		return ptr.To(*o)
	case *discoveryv1.EndpointSlice:
		return ptr.To(*o)
	case *appsv1.Deployment:
		return ptr.To(*o)
	case *appsv1.ReplicaSet:
		return ptr.To(*o)
	case *appsv1.StatefulSet:
		return ptr.To(*o)
	case *corev1.Pod:
		return ptr.To(*o)
	case *appsv1.ControllerRevision:
		return ptr.To(*o)
	case *appsv1.DaemonSet:
		return ptr.To(*o)
	case *batchv1.Job:
		return ptr.To(*o)
	case *policyv1.PodDisruptionBudget:
		return ptr.To(*o)
	}
	return o.DeepCopyObject().(placement.Object)
}

// copyStatus gives o the status of another object of its kind.
func copyStatus(o, from placement.Object) {
	switch o := o.(type) {
	case *corev1.Pod:
		o.Status = from.(*corev1.Pod).Status
	case *corev1.Node:
		o.Status = from.(*corev1.Node).Status
	case *appsv1.Deployment:
		o.Status = from.(*appsv1.Deployment).Status
	case *appsv1.ReplicaSet:
		o.Status = from.(*appsv1.ReplicaSet).Status
	case *corev1.ReplicationController:
		o.Status = from.(*corev1.ReplicationController).Status
	case *appsv1.StatefulSet:
		o.Status = from.(*appsv1.StatefulSet).Status
	case *appsv1.DaemonSet:
		o.Status = from.(*appsv1.DaemonSet).Status
	case *batchv1.Job:
		o.Status = from.(*batchv1.Job).Status
	case *policyv1.PodDisruptionBudget:
		o.Status = from.(*policyv1.PodDisruptionBudget).Status
	}
}

func specChanged(a, b placement.Object) bool {
	switch a := a.(type) {
	case *appsv1.Deployment:
		return !apiequality.Semantic.DeepEqual(a.Spec, b.(*appsv1.Deployment).Spec)
	case *appsv1.ReplicaSet:
		return !apiequality.Semantic.DeepEqual(a.Spec, b.(*appsv1.ReplicaSet).Spec)
	case *appsv1.StatefulSet:
		return !apiequality.Semantic.DeepEqual(a.Spec, b.(*appsv1.StatefulSet).Spec)
	case *appsv1.DaemonSet:
		return !apiequality.Semantic.DeepEqual(a.Spec, b.(*appsv1.DaemonSet).Spec)
	}
	return false
}

// pod returns a stored pod by namespace and name.
func (s *shard) pod(key types.NamespacedName) (*corev1.Pod, bool) {
	pod, ok := s.objects["/registry/pods/"+key.String()].(*corev1.Pod)
	return pod, ok
}
