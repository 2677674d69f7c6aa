package workload

import (
	"fmt"
	"math"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	rules "shoal/internal/rules/rollout"
	"shoal/placement"
)

// verdictCondition is the ReplicaSet condition that holds the verdict under shoal.io/on-failure: True for the last good set, False for a failed
// one, Unknown while a container cannot start. It is not an annotation, because `kubectl rollout undo` copies those to the Deployment, from
// where they would spread to every later set.
const verdictCondition appsv1.ReplicaSetConditionType = "shoal.io/RolloutSucceeded"

func isVerdict(c appsv1.ReplicaSetCondition) bool { return c.Type == verdictCondition }

// verdict is the zero condition if the set has none.
func (s *replicaSet) verdict() appsv1.ReplicaSetCondition {
	if i := slices.IndexFunc(s.want.Status.Conditions, isVerdict); i >= 0 {
		return s.want.Status.Conditions[i]
	}
	return appsv1.ReplicaSetCondition{}
}

func (s *replicaSet) good() bool   { return s.verdict().Status == corev1.ConditionTrue }
func (s *replicaSet) failed() bool { return s.verdict().Status == corev1.ConditionFalse }

func (s *replicaSet) dropVerdict() {
	s.want.Status.Conditions = slices.DeleteFunc(s.want.Status.Conditions, isVerdict)
}

func (s *replicaSet) label() string {
	return fmt.Sprintf("ReplicaSet %q (revision %s)", s.want.Name, s.want.Annotations[revisionAnnotation])
}

func (r *rollout) setVerdict(set *replicaSet, status corev1.ConditionStatus, reason, message string) {
	set.dropVerdict()
	set.want.Status.Conditions = append(set.want.Status.Conditions, appsv1.ReplicaSetCondition{
		Type: verdictCondition, Status: status, Reason: reason, Message: message, LastTransitionTime: r.timestamp(),
	})
}

// readPolicy reads shoal.io/on-failure. Tools that apply manifests hide the API's warnings, so a wrong value is also an event.
func (r *rollout) readPolicy() {
	var err error
	if r.policy, err = rules.Policy(r.seen.Annotations); err != nil {
		r.plan.Say(placement.Event{
			Regarding: r.seen, Type: corev1.EventTypeWarning, Reason: "InvalidAnnotation", Message: err.Error(), Component: deploymentComponent,
		})
	}
}

// readyMargin is added to minReadySeconds while old pods depend on it. The time at which a pod became ready is rounded down to a second, so
// without the margin they would stop up to a second early.
func (r *rollout) readyMargin() int32 {
	if r.policy == "" || r.minReadySeconds() == math.MaxInt32 || !slices.ContainsFunc(r.old, func(s *replicaSet) bool { return s.now.ready > 0 }) {
		return 0
	}
	return 1
}

// minReadySeconds is that of the current set.
func (r *rollout) minReadySeconds() int32 {
	if r.policy != "" && r.seen.Spec.MinReadySeconds == 0 {
		return rules.DefaultMinReadySeconds
	}
	return r.seen.Spec.MinReadySeconds
}

// judge updates the verdicts, and sets r.failed and r.fallback. All its state is in the ReplicaSets, so a new leader continues where the last
// one stopped.
func (r *rollout) judge() {
	if r.policy == "" { // verdicts that are not kept up to date would name the wrong set when the annotation returns
		for _, set := range r.sets {
			set.dropVerdict()
		}
		return
	}
	set := r.current
	switch {
	case set == nil && r.seen.Spec.Paused: // the new template waits, and the last rollout stays in effect
		set = r.lastRolledOut()
	case set == nil && r.seen.Status.ObservedGeneration < r.seen.Generation:
		r.forgetFailure(fmt.Sprintf("Deployment %q", r.seen.Name))
	case r.again:
		if !set.good() {
			set.dropVerdict()
		}
		r.forgetFailure(fmt.Sprintf("ReplicaSet %q", set.want.Name))
	}
	r.assumeGood()
	if set == nil || set.good() {
		return
	}
	if !r.seen.Spec.Paused && r.size > 0 && (!set.failed() || r.lastGood() == nil) {
		r.examine(set)
	}
	if set.failed() {
		r.failed, r.fallback = set, r.lastGood()
	}
}

func (r *rollout) lastRolledOut() (last *replicaSet) {
	highest := int64(-1)
	for _, set := range r.sets {
		if n, ok := revisionOf(set.want); ok && n > highest {
			last, highest = set, n
		}
	}
	return last
}

// lastGood is the set to roll back to, nil if there is none or the policy forbids it.
func (r *rollout) lastGood() *replicaSet {
	for _, set := range r.sets {
		if r.policy == rules.Rollback && set.good() && set.want.DeletionTimestamp == nil {
			return set
		}
	}
	return nil
}

// assumeGood takes the set that serves as good while no set has that verdict: the annotation often arrives together with a new template.
func (r *rollout) assumeGood() {
	if slices.ContainsFunc(r.sets, (*replicaSet).good) {
		return
	}
	progress := conditionOf(&r.want.Status, appsv1.DeploymentProgressing)
	completed := progress != nil && progress.Reason == "NewReplicaSetAvailable"
	var best *replicaSet
	for _, set := range r.sets {
		if (set != r.current || completed) && !set.failed() && set.now.available > 0 && (best == nil || set.now.available > best.now.available) {
			best = set
		}
	}
	if best != nil {
		r.markGood(best)
	}
}

func (r *rollout) markGood(good *replicaSet) {
	for _, set := range r.sets {
		if set.good() {
			set.dropVerdict()
		}
	}
	r.setVerdict(good, corev1.ConditionTrue, "ReplicasAvailable", "This is the last good revision.")
}

// examine judges the current set by its pods and the deadline. A failed set that was not replaced can still become good.
func (r *rollout) examine(set *replicaSet) {
	who := fmt.Sprintf("ReplicaSet %q", set.want.Name)
	if set.now.available >= r.size {
		r.markGood(set)
		r.forgetFailure(who)
		return
	}
	if set.failed() {
		return
	}
	r.beginAnew(who) // a rollout at zero replicas completes without proving anything: its deadline starts with its first pod
	problem, found := r.worstProblem(set)
	switch {
	case !found && set.verdict().Type != "":
		set.dropVerdict()
	case found && set.verdict().Type == "":
		r.setVerdict(set, corev1.ConditionUnknown, "ContainerCannotStart", problem.Cause)
	}
	// API timestamps are whole seconds, so the grace period may be up to a second shorter.
	limit := set.verdict().LastTransitionTime.Add(rules.StartErrorGrace)
	// setProgress detects an exceeded deadline, and its write triggers the plan that acts on it.
	progress := conditionOf(&r.want.Status, appsv1.DeploymentProgressing)
	switch {
	case problem.Fatal:
		r.setVerdict(set, corev1.ConditionFalse, "ContainerExits", problem.Cause)
	case found && !r.now.Before(limit):
		r.setVerdict(set, corev1.ConditionFalse, "ContainerCannotStart", problem.Cause)
	case r.hasDeadline() && progress != nil && progress.Reason == rules.ReasonFailed:
		r.setVerdict(set, corev1.ConditionFalse, rules.ReasonFailed, fmt.Sprintf("no progress for %s%s", r.deadline(), r.obstacle(set)))
	case found:
		r.plan.RecheckAt(limit)
	}
}

// worstProblem ignores pods on unreachable nodes, whose status is out of date.
func (r *rollout) worstProblem(set *replicaSet) (worst rules.Problem, found bool) {
	for _, pod := range set.pods.active {
		if node, known := r.view.Node(pod.Object.Spec.NodeName); known && node.Lost() {
			continue
		}
		if problem, has := rules.PodProblem(pod.Object); has && (!found || problem.Fatal && !worst.Fatal) {
			worst, found = problem, true
		}
	}
	return worst, found
}

// obstacle says what a set waited for at its deadline. The pods that could tell are about to be deleted.
func (r *rollout) obstacle(set *replicaSet) string {
	if refusal := set.pods.failure(r.view); refusal != "" {
		return ": " + refusal
	}
	for _, pod := range set.pods.active {
		if placement.Ready(pod.Object) {
			continue
		}
		name := pod.Object.Name
		if c := placement.PodCondition(pod.Object, corev1.PodScheduled); c != nil && c.Status == corev1.ConditionFalse {
			return fmt.Sprintf(": pod %s is not scheduled: %s", name, c.Message)
		}
		if pod.Object.Status.Phase == corev1.PodRunning {
			return fmt.Sprintf(": pod %s runs but is not ready", name)
		}
		return fmt.Sprintf(": pod %s has not started", name)
	}
	return ""
}

// forgetFailure restarts the deadline after a failure, which would otherwise count against the next template.
func (r *rollout) forgetFailure(who string) {
	if c := conditionOf(&r.want.Status, appsv1.DeploymentProgressing); c != nil && c.Reason == rules.ReasonFailed {
		r.noteProgress(who)
	}
}

// rollBack runs the Deployment's strategy towards the fallback set, at the Deployment's present size. Pods of the failed set that serve are
// replaced within maxSurge and maxUnavailable. The others are deleted at once, because they may hold a quota or a host port.
func (r *rollout) rollBack() {
	current, old := r.current, r.old
	defer func() { r.current, r.old = current, old }()
	r.current, r.old = r.fallback, slices.DeleteFunc(slices.Clone(r.sets), func(set *replicaSet) bool { return set == r.fallback })
	for _, set := range r.activeSets() {
		r.annotateSizes(set)
	}
	for _, set := range r.old {
		r.resize(set, min(set.size(), set.now.available))
	}
	if r.stopsFirst() {
		r.recreate()
	} else {
		r.roll()
	}
}

// reportFailure updates the Deployment's conditions about a failed set, and returns events for those that changed.
func (r *rollout) reportFailure() (events []placement.Event) {
	if r.fallback == nil {
		r.dropCondition(rules.RolledBack)
	}
	if r.failed == nil {
		return nil
	}
	failure := fmt.Sprintf("%s has failed: %s", r.failed.label(), r.failed.verdict().Message)
	if r.replaceCondition(appsv1.DeploymentProgressing, corev1.ConditionFalse, rules.ReasonFailed, failure) {
		if r.policy == rules.Rollback && r.fallback == nil {
			failure += "; there is no good revision to roll back to"
		}
		events = append(events, placement.Event{
			Regarding: r.seen, Type: corev1.EventTypeWarning, Reason: "RolloutFailed", Message: failure, Component: deploymentComponent,
		})
	}
	if r.fallback == nil {
		return events
	}
	if back := "Rolled back to " + r.fallback.label(); r.replaceCondition(rules.RolledBack, corev1.ConditionTrue, "RolloutFailed", back) {
		events = append(events, placement.Event{
			Regarding: r.seen, Type: corev1.EventTypeNormal, Reason: "RolledBack", Message: back, Component: deploymentComponent,
		})
	}
	return events
}

// replaceCondition is setCondition for a condition whose message matters. It reports whether the condition changed.
func (r *rollout) replaceCondition(kind appsv1.DeploymentConditionType, is corev1.ConditionStatus, reason, message string) bool {
	if c := conditionOf(&r.want.Status, kind); c != nil && c.Status == is && c.Reason == reason && c.Message == message {
		return false
	}
	r.dropCondition(kind)
	r.setCondition(kind, is, reason, message)
	return true
}
