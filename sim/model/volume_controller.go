package model

import (
	"cmp"
	"slices"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	helpers "k8s.io/component-helpers/scheduling/corev1"
	pvhelpers "k8s.io/component-helpers/storage/volume"

	"shoal/placement"
	"shoal/placement/replvol"
)

const (
	// volumeClass is the StorageClass of peer/volume/controller, and claimName is the name of a pod's claim template.
	volumeClass = "replicated"
	claimName   = "data"
	// volumeInterval is a polling interval that replaces the events which wake peer/volume/controller.
	volumeInterval = 250 * time.Millisecond
	// replaceAfter is the default of Config.ReplaceAfter.
	replaceAfter = time.Minute
)

// volumeController models peer/volume/controller on the meta leader: it provisions volumes for claims, and maintains their replica counts. It also
// binds claims, which upstream's controller does in production.
type volumeController struct {
	*volumeAgent
	meta  *meta
	busy  map[*volume]bool
	pods  map[*volume]*corev1.Pod // as its informers have them
	hosts []replvol.Host          // of the current pass
}

// claimTemplate returns the claim template of a StatefulSet with replicated volumes.
func claimTemplate() corev1.PersistentVolumeClaim {
	return corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: claimName}, Spec: corev1.PersistentVolumeClaimSpec{
		StorageClassName: new(volumeClass), AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
		Resources: corev1.VolumeResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(volumeSize, resource.BinarySI)},
		},
	}}
}

// claimOf returns a volume's stored claim, or nil.
func (m *Model) claimOf(v *volume) *corev1.PersistentVolumeClaim {
	key := keyOf(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: v.workload.Name, Name: claimName + "-" + v.name}})
	claim, _ := m.shardOf(v.workload.Name).objects[key].(*corev1.PersistentVolumeClaim)
	return claim
}

func (t *meta) startVolumeController() {
	if h := t.node.agent; h != nil {
		k := &volumeController{volumeAgent: h, meta: t, busy: map[*volume]bool{}, pods: map[*volume]*corev1.Pod{}}
		t.node.do(0, "keep volumes", k.reconcile)
	}
}

// reconcile makes one pass over all volumes.
func (k *volumeController) reconcile() {
	m := k.model
	if !k.meta.leads() {
		return
	}
	k.node.do(volumeInterval, "keep volumes", k.reconcile)
	k.create(nil, &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: volumeClass}, Provisioner: replvol.Driver,
		VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
	})
	if k.known == nil {
		return
	}
	k.findHosts()
	var planned []replvol.Volume
	for _, v := range m.volumes {
		if k.node.canRead(m.shardOf(v.workload.Name)) {
			k.pods[v] = m.podOf(v)
			k.provision(v)
		}
		if r := k.known[v]; r != nil && !k.cleanUp(v, r) && !r.Unsure {
			planned = append(planned, k.describe(v, r))
		}
	}
	steps := map[string]replvol.Step{}
	for _, step := range replvol.Plan(k.hosts, planned, replvol.Options{ReplaceAfter: m.replaceAfter()}, m.time()) {
		steps[step.Volume] = step
	}
	for _, one := range planned {
		k.execute(m.volumeNamed[one.Name], steps[one.Name])
	}
}

func (m *Model) replaceAfter() time.Duration { return cmp.Or(m.cfg.ReplaceAfter, replaceAfter) }

// findHosts lists the peers for the planner. A peer without a Node counts as having just gone down.
func (k *volumeController) findHosts() {
	m := k.model
	k.hosts = k.hosts[:0]
	for _, n := range m.nodes {
		if n.left {
			continue
		}
		h := replvol.Host{ID: n.peerID(), Name: n.name, Zone: n.zone, Leaves: n.leaving, Down: m.time()}
		if node := k.nodeOf(&h); node != nil {
			h.Free, h.Down = offeredSpace-int64(len(n.disk.images))*volumeSize, time.Time{}
			if ready := placement.NodeCondition(node, corev1.NodeReady); ready != nil && ready.Status == corev1.ConditionUnknown {
				h.Down = ready.LastTransitionTime.Time
			}
		}
		k.hosts = append(k.hosts, h)
	}
}

// hostWith returns the host with an ID, or nil if that peer has left the cluster.
func (k *volumeController) hostWith(id string) *replvol.Host {
	if i := slices.IndexFunc(k.hosts, func(h replvol.Host) bool { return h.ID == id }); i >= 0 {
		return &k.hosts[i]
	}
	return nil
}

// nodeOf returns a host's Node, or nil.
func (k *volumeController) nodeOf(h *replvol.Host) *corev1.Node {
	if h == nil {
		return nil
	}
	if node := k.model.storedNode(h.Name); node != nil && node.Annotations[peerAnnotation] == h.ID {
		return node
	}
	return nil
}

// create creates an object in the meta shard for a volume, and reports whether the object already exists.
func (k *volumeController) create(v *volume, o placement.Object) bool {
	if k.model.shards[0].objects[keyOf(o)] != nil {
		return true
	}
	k.propose(v, k.model.shards[0], placement.Change{Verb: placement.Create, Object: o})
	return false
}

// propose and put allow one change in flight per volume. The next pass sees the result.
func (k *volumeController) propose(v *volume, s *shard, change placement.Change) {
	if !k.busy[v] {
		k.busy[v] = true
		k.model.propose(k.node, s, []placement.Change{change}, func(error) { k.busy[v] = false })
	}
}

func (k *volumeController) put(v *volume, r *replvol.Record) {
	if !k.busy[v] {
		k.busy[v] = true
		k.write(v, proposal{record: r}, func(*replvol.Record, error) { k.busy[v] = false })
	}
}

// provision takes the next step toward a bound claim: the record, the PersistentVolume, and then the binding.
func (k *volumeController) provision(v *volume) {
	m := k.model
	claim := m.claimOf(v)
	if claim == nil || claim.Spec.VolumeName != "" || claim.Annotations[pvhelpers.AnnSelectedNode] == "" {
		return
	}
	if k.known[v] == nil {
		r := &replvol.Record{Name: v.name, Claim: claim.Namespace + "/" + claim.Name, Size: volumeSize, Want: v.workload.Copies, Blank: true}
		first := r.Volume()
		first.UsedOn, first.Rank = m.byName[claim.Annotations[pvhelpers.AnnSelectedNode]].peerID(), k.rank(v)
		if hosts, err := replvol.Place(k.hosts, first); err == nil {
			for _, id := range hosts {
				r.Add(id, k.hostWith(id).Name, true)
			}
			k.put(v, r)
		}
		return
	}
	there := k.create(v, &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: v.name}, Spec: corev1.PersistentVolumeSpec{
		Capacity: claim.Spec.Resources.Requests, AccessModes: claim.Spec.AccessModes, StorageClassName: volumeClass,
		PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: replvol.Driver, VolumeHandle: v.name}},
		ClaimRef:               &corev1.ObjectReference{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
		NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: replvol.LabelPrefix + v.name, Operator: corev1.NodeSelectorOpExists}},
		}}}},
	}})
	if there {
		bound := claim.DeepCopy()
		bound.Spec.VolumeName, bound.Status.Phase, bound.Annotations[pvhelpers.AnnBindCompleted] = v.name, corev1.ClaimBound, "yes"
		k.propose(v, m.shardOf(claim.Namespace), placement.Updating(placement.Update, claim, bound))
	}
}

// cleanUp updates a record on behalf of hosts that are gone or down, and reports whether it had to.
func (k *volumeController) cleanUp(v *volume, r *replvol.Record) bool {
	next := r.Clone()
	for _, member := range r.Members {
		if k.hostWith(member.Host) == nil && (member.Dropped || !r.Unsure && next.Drop(next.Member(member.ID), k.model.time())) {
			next.Remove(member.ID)
		}
	}
	if user := next.Member(next.UsedBy); user != nil {
		if h := k.hostWith(user.Host); h == nil || !h.Down.IsZero() && k.model.time().Sub(h.Down) >= k.model.replaceAfter() {
			next.Release()
		}
	}
	if len(next.Members) == len(r.Members) && next.UsedBy == r.UsedBy {
		return false
	}
	k.put(v, &next)
	return true
}

// describe returns a volume for the planner, with the needs of its pod.
func (k *volumeController) describe(v *volume, r *replvol.Record) replvol.Volume {
	described := r.Volume()
	if pod := k.pods[v]; pod != nil && described.UsedOn == "" {
		described.UsedOn = k.destination(pod)
	}
	described.Rank = k.rank(v)
	return described
}

// eligible reports whether a node's taints and cordon allow a pod to run there.
func eligible(pod *corev1.Pod, node *corev1.Node) bool {
	_, repelled := helpers.FindMatchingUntoleratedTaint(logr.Discard(), node.Spec.Taints, pod.Spec.Tolerations, func(t *corev1.Taint) bool {
		return t.Effect != corev1.TaintEffectPreferNoSchedule
	}, false)
	return !repelled && !node.Spec.Unschedulable
}

// rank returns a ranking of hosts that prefers those to which the volume's pod could fail over.
func (k *volumeController) rank(v *volume) func(string) replvol.Rank {
	pod, r := k.pods[v], k.known[v]
	return func(id string) replvol.Rank {
		switch node := k.nodeOf(k.hostWith(id)); {
		case node == nil, r != nil && r.On(id) != nil && r.On(id).Dropped:
			return replvol.Forbidden
		case pod != nil && !eligible(pod, node), node.Spec.Unschedulable:
			return replvol.Unsuitable
		default:
			return replvol.Suitable
		}
	}
}

// destination is the host that needs a replica of a pod's volume: the pod's node, or the node that the scheduler has nominated.
func (k *volumeController) destination(pod *corev1.Pod) string {
	if n := k.model.byName[cmp.Or(pod.Spec.NodeName, pod.Status.NominatedNodeName)]; n != nil {
		return n.peerID()
	}
	return ""
}

// execute carries out a planned step, unless the record has changed in the meantime.
func (k *volumeController) execute(v *volume, step replvol.Step) {
	r := k.known[v]
	next := r.Clone()
	switch next.Short = ""; {
	case step.Add != "":
		if k.model.cfg.bug == bugNoRebuild {
			return
		}
		next.Add(step.Add, k.hostWith(step.Add).Name, false)
	case step.Remove != "":
		if !next.Drop(next.On(step.Remove), k.model.time()) {
			return
		}
	case step.Reason == r.Short:
		return
	default:
		next.Short = step.Reason
	}
	k.put(v, &next)
}
