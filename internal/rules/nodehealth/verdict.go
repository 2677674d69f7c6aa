package nodehealth

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// Condition is on a Node while the node shows a symptom.
	Condition corev1.NodeConditionType = "HostProblem"
	// Taint is on a Node while the cluster avoids the node, with the [State] as its value. Its effect is PreferNoSchedule, so a pod that fits
	// nowhere else still runs. Every action requires the taint, because a guest can write its own conditions.
	Taint = "shoal.io/unhealthy"
	// Annotation is the whole [Verdict] as JSON, if that has [Details]. It counts only while its state and cause are those of the taint and the
	// condition, because a user may change those without it.
	Annotation = "shoal.io/verdict"
)

// State is what the cluster does about a node. In every state but the zero one, the node leads no shard and is the last choice for new pods.
type State string

// The states.
const (
	// Recovering nodes wait out their quiet time.
	Recovering State = "recovering"
	// Degraded nodes give up what the cause harms.
	Degraded State = "degraded"
	// Failed nodes give up every replica that can run elsewhere. They keep their lease while fencing would stop a pod or an app that stays.
	Failed State = "failed"
	// Fenced nodes have failed and get no lease, so they are marked lost.
	Fenced State = "fenced"
)

// Verdict is the meta leader's decision about a node. A Cause without a State is only reported.
type Verdict struct {
	State State `json:"state,omitempty"`
	Cause Cause `json:"cause,omitempty"`
	Details
}

// Details are the parts of a [Verdict] that neither the taint nor the condition has.
type Details struct {
	// Also lists the node's further causes that call for a remedy, separated by commas. Their effects add to those of the first.
	Also string `json:"also,omitempty"`
	// Sole means that the node's network is at fault while the node has the only pods of a Service. No other node serves that app as well.
	Sole bool `json:"sole,omitempty"`
	// Hold is set if the cluster does less than the symptom calls for.
	Hold Hold `json:"hold,omitempty"`
	// Since is for [HoldFollowed]: the suspected pods were created from this Unix time on.
	Since int64 `json:"since,omitempty"`
}

// Of reads the verdict from a Node, which may be nil.
func Of(node *corev1.Node) Verdict {
	v := Verdict{State: StateOf(node)}
	if node == nil {
		return v
	}
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == Condition && c.Status == corev1.ConditionTrue {
			v.Cause = Cause(c.Reason)
		}
	}
	text, detailed := node.Annotations[Annotation]
	if !detailed {
		return v
	}
	var whole Verdict
	if json.Unmarshal([]byte(text), &whole) != nil || whole.State != v.State || whole.Cause != v.Cause {
		return v
	}
	return whole
}

// StateOf is the cheap part of [Of].
func StateOf(node *corev1.Node) State {
	if node == nil {
		return ""
	}
	for i := range node.Spec.Taints {
		if t := &node.Spec.Taints[i]; t.Key == Taint {
			return State(t.Value)
		}
	}
	return ""
}

// Apply writes the verdict into a Node.
func (v Verdict) Apply(node *corev1.Node, now time.Time) {
	old := Of(node)
	delete(node.Annotations, Annotation)
	if v.Details != (Details{}) {
		text, _ := json.Marshal(v) // it has only strings and numbers
		metav1.SetMetaDataAnnotation(&node.ObjectMeta, Annotation, string(text))
	}
	if old.State != v.State {
		node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == Taint })
		if v.State != "" {
			node.Spec.Taints = append(node.Spec.Taints, corev1.Taint{Key: Taint, Value: string(v.State), Effect: corev1.TaintEffectPreferNoSchedule})
		}
	}
	if old.Cause != v.Cause {
		node.Status.Conditions = slices.DeleteFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == Condition })
		if v.Cause != "" {
			node.Status.Conditions = append(node.Status.Conditions, corev1.NodeCondition{
				Type: Condition, Status: corev1.ConditionTrue, Reason: string(v.Cause), Message: v.Cause.Symptom(),
				LastHeartbeatTime: metav1.NewTime(now), LastTransitionTime: metav1.NewTime(now),
			})
		}
	}
}

// HasFailed reports whether the node is [Failed] or [Fenced].
func (v Verdict) HasFailed() bool { return v.State == Failed || v.State == Fenced }

// IsActedOn reports whether the node is [Degraded] or has failed.
func (v Verdict) IsActedOn() bool { return v.State == Degraded || v.HasFailed() }

// Causes returns the cause and the further ones.
func (v Verdict) Causes() (causes []Cause) {
	if v.Cause != "" {
		causes = append(causes, v.Cause)
	}
	for also := range strings.FieldsFuncSeq(v.Also, func(r rune) bool { return r == ',' }) {
		causes = append(causes, Cause(also))
	}
	return causes
}

// Has reports whether the node has one of the causes, whatever its state.
func (v Verdict) Has(causes ...Cause) bool {
	return slices.ContainsFunc(v.Causes(), func(c Cause) bool { return slices.Contains(causes, c) })
}

// Harm is the highest [Cause.Harm] of the node's causes.
func (v Verdict) Harm() (harm int) {
	for _, cause := range v.Causes() {
		harm = max(harm, cause.Harm())
	}
	return harm
}

// SparesPods reports whether running pods keep serving despite all of the node's causes.
func (v Verdict) SparesPods() bool { return v.Harm() <= PodStartsFail.Harm() }

// NetworkFault returns the cause for which the cluster avoids the node's network, or "".
func (v Verdict) NetworkFault() Cause {
	causes := v.Causes()
	i := slices.IndexFunc(causes, Cause.IsNetwork)
	if i < 0 || !v.IsActedOn() {
		return ""
	}
	return causes[i]
}

func (v Verdict) degradedBy(causes ...Cause) bool { return v.State == Degraded && v.Has(causes...) }

// ShedsVolumes reports whether replicated volumes, with their pods, are better off on other nodes.
func (v Verdict) ShedsVolumes() bool { return v.State == Failed || v.degradedBy(DiskSlow, PacketLoss) }

// BlocksStarts reports whether new pods may not start on the node, whatever its state.
func (v Verdict) BlocksStarts() bool {
	return v.Has(DiskFailed, DiskStalled, NoFileDescriptors, RuntimeUnresponsive, PodStartsFail)
}

// ShedsPendingPods reports whether replicas that have not started are better off on other nodes.
func (v Verdict) ShedsPendingPods() bool { return v.State == Degraded && v.BlocksStarts() }

// ShedsEndpoints reports whether a Service uses the node's pods only if it has no others.
func (v Verdict) ShedsEndpoints() bool { return v.HasFailed() || v.degradedBy(TunnelDown, PacketLoss) }

// ShedsClients reports whether clients from outside should enter the cluster through other nodes.
func (v Verdict) ShedsClients() bool {
	return v.ShedsEndpoints() && !v.Sole || v.degradedBy(GatewayUnresponsive)
}

// Predicate continues a sentence that begins with the node's name.
func (v Verdict) Predicate() string {
	switch {
	case v.Cause == "" && v.State == "":
		return "is healthy"
	case v.Cause == "":
		return "is recovering"
	case v.HasFailed():
		return "has failed: " + v.Cause.Symptom()
	case v.State == Degraded:
		return "is degraded: " + v.Cause.Symptom()
	}
	return "is unhealthy: " + v.Cause.Symptom()
}
