package workload

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"shoal/internal/rules/hostdata"
	"shoal/placement"
)

// A pod that keeps data in a host path is succeeded on the same node. The workload records that node, because the successor may be created
// long after the pod is gone. A template that excludes the node overrides the record: that is how a user moves the workload.

func keepsData(t *corev1.PodTemplateSpec) bool {
	return len(hostdata.Paths(t.Annotations, &t.Spec)) > 0
}

// dataNode returns the node to which the pods of a template are bound, or "".
func dataNode(v *placement.View, t *corev1.PodTemplateSpec, recorded string) string {
	if recorded == "" || !keepsData(t) || !admits(v, &t.Spec, recorded) {
		return ""
	}
	return recorded
}

// admits reports whether a template allows a node. A deleted Node may return with its data, so only a template that names other nodes excludes it.
func admits(v *placement.View, spec *corev1.PodSpec, name string) bool {
	if spec.NodeName != "" {
		return spec.NodeName == name
	}
	node := &corev1.Node{Name: name, Labels: map[string]string{corev1.LabelHostname: name}}
	if n, known := v.Node(name); known && n.Object != nil {
		node = n.Object
	} else if !namesNodes(spec) {
		return true
	}
	matches, _ := nodeaffinity.NewRequiredNodeAffinity(spec.NodeSelector, spec.Affinity).Match(node) // the API has validated the terms
	return matches
}

func namesNodes(spec *corev1.PodSpec) bool {
	isHostname := func(r corev1.NodeSelectorRequirement) bool { return r.Key == corev1.LabelHostname }
	return spec.NodeSelector[corev1.LabelHostname] != "" || slices.ContainsFunc(requiredTerms(spec), func(term corev1.NodeSelectorTerm) bool {
		return len(term.MatchFields) > 0 || slices.ContainsFunc(term.MatchExpressions, isHostname)
	})
}

func requiredTerms(spec *corev1.PodSpec) []corev1.NodeSelectorTerm {
	if a := spec.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		return a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
	}
	return nil
}

// bindToData restricts a new pod to a node, unless that is "". The pod's own requirements still apply.
func bindToData(pod *corev1.Pod, node string) {
	if node == "" || pod.Spec.NodeName != "" {
		return
	}
	terms := requiredTerms(&pod.Spec)
	if len(terms) == 0 {
		pod.Spec.Affinity = pinnedTo(node, pod.Spec.Affinity)
	}
	for i := range terms {
		terms[i].MatchFields = append(terms[i].MatchFields, onlyNode(node))
	}
}

// nextDataNode returns the record after a look at a pod of a template. A move counts only once the pod is available, so that the rollback of a
// failed move returns to the data.
func nextDataNode(v *placement.View, t *corev1.PodTemplateSpec, pod *corev1.Pod, available bool, recorded string) string {
	if pod.Status.Phase != corev1.PodRunning || pod.Spec.NodeName == "" || pod.Spec.NodeName == recorded || !hostdata.Ties(pod) {
		return recorded
	}
	if recorded == "" || available && !admits(v, &t.Spec, recorded) {
		return pod.Spec.NodeName
	}
	return recorded
}

// recordDataNode sets or removes the annotation of a workload that is about to be written.
func recordDataNode(meta *metav1.ObjectMeta, record string) {
	if record == "" {
		delete(meta.Annotations, hostdata.Node)
	} else {
		metav1.SetMetaDataAnnotation(meta, hostdata.Node, record)
	}
}

// followData records the node of a Deployment's only replica, and tells the sets where their new pods go. Several replicas are interchangeable.
// The record lasts while any revision has a host path, because a rollback returns to that.
func (r *rollout) followData() {
	recorded := r.seen.Annotations[hostdata.Node]
	hasData := keepsData(&r.seen.Spec.Template) || slices.ContainsFunc(r.sets, func(s *replicaSet) bool { return keepsData(&s.want.Spec.Template) })
	if r.size > 1 || !hasData {
		recorded = ""
	} else {
		for _, set := range r.sets {
			for _, pod := range set.pods.active {
				available, _ := placement.Available(pod.Object, set.pods.minReadySeconds, r.now)
				recorded = nextDataNode(r.view, &set.want.Spec.Template, pod.Object, available, recorded)
			}
		}
	}
	recordDataNode(&r.want.ObjectMeta, recorded)
	for _, set := range r.sets {
		set.pods.node = cmp.Or(r.seen.Annotations[hostdata.ComposeNode], dataNode(r.view, &set.want.Spec.Template, recorded))
	}
}

// followData completes the record of the nodes that a StatefulSet's ordinals have run on. Like a claim, an entry outlasts a scale-down.
func (s *statefulSet) followData() {
	for ordinal, m := range s.replicas {
		if node := nextDataNode(s.view, &s.seen.Spec.Template, m.pod, s.available(m), s.dataNodes[ordinal]); node != "" {
			s.dataNodes[ordinal] = node
		}
	}
}

// parseDataNodes skips malformed entries.
func parseDataNodes(record string) map[int]string {
	nodes := map[int]string{}
	for entry := range strings.SplitSeq(record, ",") {
		number, node, _ := strings.Cut(entry, "=")
		if ordinal, err := strconv.Atoi(number); err == nil && node != "" {
			nodes[ordinal] = node
		}
	}
	return nodes
}

func formatDataNodes(nodes map[int]string) string {
	var entries []string
	for _, ordinal := range slices.Sorted(maps.Keys(nodes)) {
		entries = append(entries, fmt.Sprintf("%d=%s", ordinal, nodes[ordinal]))
	}
	return strings.Join(entries, ",")
}
