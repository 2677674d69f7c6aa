package controller

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"shoal/internal/rules/nodehealth"
	"shoal/peer/state/records"
	"shoal/placement"
	"shoal/placement/departure"
	"shoal/placement/replvol"
	"shoal/placement/schedule"
)

// promise is room that was given away a moment ago, and that its host's offer may still have.
type promise struct {
	host  string
	bytes int64
	at    time.Time
}

const promiseLasts = 3 * time.Second

// rebootAllowance is how long the replicas of a host that has shut down in order are left in place. Servers take minutes to boot, and a replica
// that returns needs only the writes that it has missed.
const rebootAllowance = 10 * time.Minute

// findHosts describes the peers that have nodes. One whose node is missing counts as just gone down.
func (p *pass) findHosts(ctx context.Context) error {
	peers, err := p.Records.Peers(ctx)
	if err != nil {
		return err
	}
	leaving, err := p.Records.Leaving(ctx)
	if err != nil {
		return err
	}
	maintenances, err := p.Records.Maintenances(ctx)
	if err != nil {
		return err
	}
	p.promised = slices.DeleteFunc(p.promised, func(one promise) bool { return p.now.Sub(one.at) > promiseLasts })
	p.nodeOf, p.members = map[string]*corev1.Node{}, map[string]bool{}
	for id, peer := range peers {
		if p.members[id] = true; peer.Witness {
			continue
		}
		h := replvol.Host{ID: id, Name: peer.Name, Leaves: leaving[id], Down: p.now}
		if node, err := p.nodes.Get(peer.Name); err == nil && node.Annotations[records.PeerAnnotation] == id {
			offer := replvol.OfferOf(node)
			p.nodeOf[id], h.Zone, h.Free, h.Unable, h.Down = node, node.Labels[corev1.LabelTopologyZone], offer.Room, offer.Lacks != "", downSince(node)
			h.Degraded = nodehealth.Of(node).ShedsVolumes()
			if offer.ShuttingDown {
				h.ReturnsBy = h.Down.Add(rebootAllowance)
			}
		}
		if planned := maintenances[id]; planned.Kind == departure.Reboot && planned.Until.After(h.ReturnsBy) {
			h.ReturnsBy = planned.Until
		}
		for _, one := range p.promised {
			if one.host == id {
				h.Free -= one.bytes
			}
		}
		p.hosts = append(p.hosts, h)
	}
	return nil
}

func downSince(node *corev1.Node) time.Time {
	if ready := placement.NodeCondition(node, corev1.NodeReady); ready != nil && ready.Status == corev1.ConditionUnknown {
		return ready.LastTransitionTime.Time
	}
	return time.Time{}
}

func (p *pass) alive(m *replvol.Member) bool {
	return p.nodeOf[m.Host] != nil && downSince(p.nodeOf[m.Host]).IsZero()
}

// host is nil for a peer that has none.
func (p *pass) host(is func(*replvol.Host) bool) *replvol.Host {
	for i := range p.hosts {
		if is(&p.hosts[i]) {
			return &p.hosts[i]
		}
	}
	return nil
}

func (p *pass) hostByID(id string) *replvol.Host {
	return p.host(func(h *replvol.Host) bool { return h.ID == id })
}

// idOf is that of a node's peer, or the name itself if there is none.
func (p *pass) idOf(node string) string {
	if h := p.host(func(h *replvol.Host) bool { return h.Name == node }); h != nil {
		return h.ID
	}
	return node
}

// promise takes room from a host.
func (p *pass) promise(id string, bytes int64) {
	if h := p.hostByID(id); h != nil {
		h.Free, p.promised = h.Free-bytes, append(p.promised, promise{id, bytes, p.now})
	}
}

func claimsOf(pod *corev1.Pod) (names []string) {
	for i := range pod.Spec.Volumes {
		if v := &pod.Spec.Volumes[i]; v.PersistentVolumeClaim != nil {
			names = append(names, v.PersistentVolumeClaim.ClaimName)
		} else if v.Ephemeral != nil {
			names = append(names, pod.Name+"-"+v.Name)
		}
	}
	return names
}

// waits reports whether the scheduler has found no node for a pod.
func waits(pod *corev1.Pod) bool {
	c := placement.PodCondition(pod, corev1.PodScheduled)
	return pod.Spec.NodeName == "" && c != nil && c.Reason == corev1.PodReasonUnschedulable
}

func over(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil || placement.Finished(pod) }

// userOf is a pod that has a claim, or waits for it: one with a node first, then the oldest. It is nil if there is none.
func (p *pass) userOf(namespace, claim string) (user *corev1.Pod) {
	pods, known := p.users[namespace]
	if !known {
		pods, _ = p.pods.Pods(namespace).List(labels.Everything()) // listers do not fail
		pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return over(pod) || len(claimsOf(pod)) == 0 })
		p.users[namespace] = pods
	}
	for _, pod := range pods {
		if slices.Contains(claimsOf(pod), claim) && (user == nil || cmp.Or(cmp.Compare(min(len(user.Spec.NodeName), 1), min(len(pod.Spec.NodeName), 1)),
			pod.CreationTimestamp.Compare(user.CreationTimestamp.Time), cmp.Compare(pod.Name, user.Name)) < 0) {
			user = pod
		}
	}
	return user
}

// recordsOf are those of a pod's replicated volumes, also of those that are not bound yet.
func (p *pass) recordsOf(pod *corev1.Pod) (all []*replvol.Record) {
	for _, name := range claimsOf(pod) {
		claim, err := p.claims.PersistentVolumeClaims(pod.Namespace).Get(name)
		if err != nil {
			continue
		}
		handle := volumeName(claim)
		if pv, err := p.volumes.Get(claim.Spec.VolumeName); err == nil && isOurs(pv) {
			handle = pv.Spec.CSI.VolumeHandle
		}
		if r := p.Volumes.Get(handle); r != nil {
			all = append(all, r)
		}
	}
	return all
}

// suits reports whether a pod could fail over to a node. A cordoned node gets no replica, also if the pod tolerates that.
func suits(pod *corev1.Pod, node *corev1.Node) bool {
	return !node.Spec.Unschedulable && schedule.Eligible(pod, false)(node)
}

// whole is a pod with its tolerations, which the informers leave out.
func (p *pass) whole(ctx context.Context, pod *corev1.Pod) *corev1.Pod {
	if read, err := p.Client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{ResourceVersion: "0"}); err == nil {
		return read
	}
	return pod
}

// rank puts a volume's copies where its pod could go on, with its other volumes. pod and class may be nil.
func (p *pass) rank(ctx context.Context, name string, pod *corev1.Pod, class *storagev1.StorageClass) func(string) replvol.Rank {
	var others []*replvol.Record
	prepared := pod == nil
	return func(id string) replvol.Rank {
		if !prepared { // most volumes need no host chosen
			prepared, pod = true, p.whole(ctx, pod)
			others = slices.DeleteFunc(p.recordsOf(pod), func(r *replvol.Record) bool { return r.Name == name })
		}
		node, own := p.nodeOf[id], p.Volumes.Get(name)
		switch {
		case node == nil, own != nil && own.On(id) != nil && own.On(id).Dropped:
			return replvol.Forbidden
		case class != nil && !inTopology(class.AllowedTopologies, node):
			return replvol.Forbidden
		case pod != nil && !suits(pod, node), pod == nil && node.Spec.Unschedulable:
			return replvol.Unsuitable
		case slices.ContainsFunc(others, func(r *replvol.Record) bool { return r.On(id) != nil && r.On(id).Usable() }):
			return replvol.Beside
		default:
			return replvol.Suitable
		}
	}
}

// inTopology reports whether a node is in one of the topologies; none at all means anywhere.
func inTopology(terms []corev1.TopologySelectorTerm, node *corev1.Node) bool {
	return len(terms) == 0 || slices.ContainsFunc(terms, func(term corev1.TopologySelectorTerm) bool {
		return !slices.ContainsFunc(term.MatchLabelExpressions, func(r corev1.TopologySelectorLabelRequirement) bool {
			value, has := node.Labels[r.Key]
			return !has || !slices.Contains(r.Values, value)
		})
	})
}

// followDelay is how long a pod has to be unschedulable before its volumes follow it. A node that refuses a pod for a moment is no reason to copy
// a volume.
const followDelay = 2 * time.Second

// destination is the host that needs replicas of a pod's volumes: the pod's node, or the node that the scheduler has nominated. It is empty if
// there is none.
func (p *pass) destination(ctx context.Context, pod *corev1.Pod) string {
	switch {
	case pod.Spec.NodeName != "":
		return p.idOf(pod.Spec.NodeName)
	case !waits(pod):
		return ""
	case p.now.Sub(placement.PodCondition(pod, corev1.PodScheduled).LastTransitionTime.Time) < followDelay:
		p.waiting = true
		return ""
	case pod.Status.NominatedNodeName != "":
		return p.idOf(pod.Status.NominatedNodeName)
	case placement.OtherScheduler(pod) != "":
		return p.guessDestination(p.whole(ctx, pod))
	default:
		return ""
	}
}

// guessDestination stands in for a third-party scheduler, which nominates no node for replicas. It returns the host that suits the pod and lacks
// the fewest bytes of its volumes.
func (p *pass) guessDestination(pod *corev1.Pod) (id string) {
	var least int64
	all := p.recordsOf(pod)
	for _, h := range p.hosts {
		if !h.Down.IsZero() || h.Unable || h.Leaves || !suits(pod, p.nodeOf[h.ID]) {
			continue
		}
		var missing int64
		for _, r := range all {
			if m := r.On(h.ID); m == nil || !m.Usable() {
				missing += r.Size
			}
		}
		if missing <= max(h.Free, 0) && (id == "" || missing < least || missing == least && h.ID < id) {
			id, least = h.ID, missing
		}
	}
	return id
}
