package evacuate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/placement/advice"
	"shoal/placement/replvol"
)

func (s *Snapshot) node(name string) *corev1.Node {
	if i := slices.IndexFunc(s.Nodes, func(n corev1.Node) bool { return n.Name == name }); i >= 0 {
		return &s.Nodes[i]
	}
	return nil
}

// Inherit returns a node with the labels and taints that users gave to its predecessor. The node's own values win.
func Inherit(node, predecessor *corev1.Node) *corev1.Node {
	node = node.DeepCopy()
	for key, value := range predecessor.Labels {
		if _, has := node.Labels[key]; !has && !describesHost(key) {
			metav1.SetMetaDataLabel(&node.ObjectMeta, key, value)
		}
	}
	for _, taint := range predecessor.Spec.Taints {
		if !describesHost(taint.Key) && !slices.ContainsFunc(node.Spec.Taints, func(own corev1.Taint) bool { return own.MatchTaint(&taint) }) {
			node.Spec.Taints = append(node.Spec.Taints, taint)
		}
	}
	return node
}

// describesHost reports whether the key of a label or taint belongs to Shoal or Kubernetes, and says something about one host.
func describesHost(key string) bool {
	domain, _, qualified := strings.Cut(key, "/")
	return qualified && (strings.HasSuffix("."+domain, ".shoal.io") || strings.HasSuffix("."+domain, ".node.kubernetes.io") ||
		domain == "kubernetes.io" || domain == "beta.kubernetes.io")
}

// withdraw changes the view so that the node takes no pods, and the successor is as it will be. A successor that has not joined is assumed to be
// like the node.
func (p *planner) withdraw(going *corev1.Node) {
	if p.Successor != "" {
		p.view.Upsert(Inherit(cmp.Or(p.node(p.Successor), advice.NewNodeLike(going, p.Successor)), going))
	}
	cordoned := going.DeepCopy()
	cordoned.Spec.Unschedulable = true
	p.view.Upsert(cordoned)
	p.view.Avoid(going.Name, "node(s) are being emptied", false) // for pods that tolerate a cordon
}

// findVolumes notes the volumes of bound claims, and which of them only the node can reach. Replicated volumes follow their pods.
func (p *planner) findVolumes(going *corev1.Node) {
	byName := map[string]*corev1.PersistentVolume{}
	for i := range p.Volumes {
		byName[p.Volumes[i].Name] = &p.Volumes[i]
	}
	p.volumes = map[string]*corev1.PersistentVolume{}
	p.tied = map[string]bool{}
	p.unfinished = map[string]string{}
	for i := range p.Claims {
		claim := &p.Claims[i]
		volume := byName[claim.Spec.VolumeName]
		owner := metav1.GetControllerOfNoCopy(claim)
		ephemeral := owner != nil && owner.Kind == "Pod"
		if volume == nil || ephemeral {
			continue
		}
		if volume.Spec.CSI != nil && volume.Spec.CSI.Driver == replvol.Driver {
			p.replicated = append(p.replicated, keyOf(claim))
			continue
		}
		p.volumes[keyOf(claim)] = volume
		elsewhere := func(node corev1.Node) bool { return node.Name != going.Name && reaches(&node, volume) }
		if volume.Spec.NodeAffinity != nil && reaches(going, volume) && !slices.ContainsFunc(p.Nodes, elsewhere) {
			p.tied[keyOf(claim)] = true
		}
	}
	for i := range p.Volumes {
		// The claim of an unfinished migration may be missing, or have the new volume.
		target := &p.Volumes[i]
		if migration := moves.MigrationTo(target); p.Leave && migration != nil && localvolume.Is(target) && migration.Source.Node == going.Name {
			claim := target.Spec.ClaimRef.Namespace + "/" + target.Spec.ClaimRef.Name
			p.tied[claim] = true
			p.volumes[claim] = cmp.Or(p.volumes[claim], target)
			p.unfinished[claim] = migration.Target.Node
		}
	}
}

func reaches(node *corev1.Node, volume *corev1.PersistentVolume) bool {
	return storagehelpers.CheckNodeAffinity(volume, node.Labels) == nil
}

func toleratesCordon(pod *corev1.Pod) bool {
	cordon := &corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}
	return corev1helpers.TolerationsTolerateTaint(logr.Discard(), pod.Spec.Tolerations, cordon, false)
}

// Pin says why a pod must not leave its node although the scheduler might find it another, and what to do about it. Otherwise it returns "".
func (s *Snapshot) Pin(pod *corev1.Pod) (why, remedy string) {
	switch path := advice.WrittenHostPath(pod); {
	case BelongsToNode(pod):
		return "it belongs to the node", "remove it from the node, or take its claims away"
	case s.controllerOf(pod).NodeName != "":
		return "its nodeName names this node", "remove nodeName"
	case path != "":
		return "it writes to the host's " + path, "move those files to a claim, or scale the workload to 0, copy them yourself, and " +
			"name the new node in its nodeSelector or x-shoal.host"
	}
	return "", ""
}

// pinned is Pin for the pods of a group.
func (p *planner) pinned(group []*corev1.Pod, claims []string) (why, remedy string) {
	for _, pod := range group {
		if why, remedy = p.Pin(pod); why != "" {
			return why, remedy
		}
		if toleratesCordon(pod) && (!p.Leave || len(claims) > 0) {
			return "it tolerates a cordon, so it would start here again", "scale it to 0 meanwhile"
		}
	}
	return "", ""
}

// targets returns the nodes that could take a group's claims, the best first. Local volumes of the same namespace attract, because a Job may need
// them together. Those of the other replicas of a StatefulSet repel, and so does a large number of volumes.
func (p *planner) targets(claims []string) (names []string) {
	namespace, _, _ := strings.Cut(claims[0], "/")
	type rank struct{ siblings, related, total int }
	ranks := map[string]rank{}
	for _, node := range advice.DataNodes(p.view) {
		if p.Successor != "" && node.Name != p.Successor || slices.Contains(p.Full, node.Name) {
			continue
		}
		if p.unfinished[claims[0]] == node.Name {
			return []string{node.Name}
		}
		var r rank
		for claim, volume := range p.volumes {
			if p.moved[claim] != node.Name && (!localvolume.Is(volume) || !reaches(node, volume)) {
				continue
			}
			r.total++
			if slices.ContainsFunc(claims, func(own string) bool { return withoutOrdinal(own) == withoutOrdinal(claim) }) {
				r.siblings++
			} else if strings.HasPrefix(claim, namespace+"/") {
				r.related++
			}
		}
		ranks[node.Name] = r
		names = append(names, node.Name)
	}
	slices.SortStableFunc(names, func(a, b string) int {
		return cmp.Or(ranks[a].siblings-ranks[b].siblings, ranks[b].related-ranks[a].related, ranks[a].total-ranks[b].total)
	})
	return names
}

func withoutOrdinal(claim string) string { return strings.TrimRight(claim, "0123456789") }

// place asks the scheduler for the nodes of a step's pods, once claims are on a target. Later steps see the result.
func (p *planner) place(step *Step, claims []string, target string) *advice.Unschedulable {
	move := advice.Relocation{Pods: Replaced(step.pods), Stopped: step.pods, Idle: step.idle, Claims: map[string]string{}}
	for _, claim := range claims {
		move.Claims[claim] = target
	}
	for _, pod := range step.idle {
		if pod.Spec.NodeName == p.Node {
			return &advice.Unschedulable{Pod: pod, Message: "its nodeName names this node"}
		}
	}
	nodes, obstacle := move.Apply(p.view, p.Now)
	if obstacle == nil {
		maps.Copy(p.successors, nodes)
		maps.Copy(p.moved, move.Claims)
	}
	return obstacle
}

// runaway returns a pod that shares a replicated claim with a step's other pods, but has none of their local claims, or nil. Nothing ties its
// successor to the target, and on another node it would keep the volume from the others. Compose gives such a pod all claims.
func (p *planner) runaway(step *Step) *corev1.Pod {
	if len(advice.DataNodes(p.view)) == 1 {
		return nil
	}
	for _, pod := range Replaced(step.bystanders()) {
		for _, claim := range claimsOf(pod) {
			shares := func(other *corev1.Pod) bool {
				return step.migratesClaimOf(other) && slices.Contains(claimsOf(other), claim)
			}
			if slices.Contains(p.replicated, claim) && slices.ContainsFunc(step.members(), shares) {
				return pod
			}
		}
	}
	return nil
}
