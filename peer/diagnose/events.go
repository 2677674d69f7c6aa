package diagnose

import (
	"cmp"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/filleddisk"
	"shoal/peer/health/alerts"
	"shoal/peer/state/feed"
	"shoal/placement"
)

func timeOf(e *corev1.Event) time.Time {
	switch {
	case e.Series != nil:
		return e.Series.LastObservedTime.Time
	case !e.LastTimestamp.IsZero():
		return e.LastTimestamp.Time
	case !e.EventTime.IsZero():
		return e.EventTime.Time
	}
	return e.CreationTimestamp.Time
}

// lastEvent is the latest warning about an object with one of the reasons, or with any reason if none is given.
func (p *Snapshot) lastEvent(uid types.UID, reasons ...string) *corev1.Event {
	for _, e := range slices.Backward(p.indexed().warned[uid]) {
		if len(reasons) == 0 || slices.Contains(reasons, e.Reason) {
			return e
		}
	}
	return nil
}

// lastWarning is the message of lastEvent as a sentence, or "".
func (p *Snapshot) lastWarning(uid types.UID, reasons ...string) string {
	return sentence(cmp.Or(p.lastEvent(uid, reasons...), &corev1.Event{}).Message)
}

// covered are the warnings, by kind and reason, for which a rule checks the current state. Such an event outlives the state that it reports,
// so it adds detail to a problem but is no problem by itself.
var covered = map[string][]string{
	placement.KindPod: {
		"BackOff", "ErrImageNeverPull", "Failed", "FailedAttachVolume", "FailedCreatePodSandBox", "FailedMapVolume", "FailedMount",
		"FailedPostStartHook", "FailedPrepareDynamicResources", "FailedScheduling", "InspectFailed", "NodeNotReady", "Unhealthy", processOOMKilled,
	},
	placement.KindJob: {
		"BackoffLimitExceeded", "DeadlineExceeded", "FailedCreate", "FailedIndexes", "MaxFailedIndexesExceeded", "PodFailurePolicy",
	},
	placement.KindReplicaSet: {"FailedCreate"}, placement.KindStatefulSet: {"FailedCreate"}, placement.KindDaemonSet: {"FailedCreate"},
	placement.KindReplicationController: {"FailedCreate"}, placement.KindDeployment: {"RolloutFailed"},

	kindService: {"PortUnavailable", "RequestedAddressNotAssigned", "SyncLoadBalancerFailed", "TargetPortNotFound"},
	kindClaim: {
		"BackupFailed", "ClaimLost", "FailedBinding", "ProvisioningFailed", "VolumeDamaged", "VolumeDataLost", "VolumeDegraded",
		"VolumeMismatch", "VolumeResizeFailed", "VolumeUnavailable",
	},
	kindNode: {"BackupFailed", "EvictionsHeldBack", "FolderFailed"},
	kindAutoscaler: {
		"FailedComputeMetricsReplicas", "FailedGetContainerResourceMetric", "FailedGetExternalMetric", "FailedGetObjectMetric", "FailedGetPodsMetric",
		"FailedGetResourceMetric", "FailedGetScale",
	},
}

// eventLife is how long the API keeps an event.
const eventLife = time.Hour

// unknownWarnings lists the warnings that no rule covers as they are, once per workload or object and reason.
func (e *evaluation) unknownWarnings() (found []*finding) {
	add := func(about Ref, reason, message string, at time.Time) {
		f := newFinding(alerts.Notice, about, reason, "has the warning "+reason).explained(sentence(message), "")
		f.Subject, f.Since = f.Subject+"/"+reason, at
		if cause := e.known[about]; cause != nil && !cause.Transient {
			f.cause = cause
		}
		found = append(found, f)
	}
	for _, event := range e.events { // oldest first: the newest of a key wins
		if about, current := e.subjectOf(event); current && e.At.Sub(timeOf(event)) < eventLife {
			add(about, event.Reason, event.Message, timeOf(event))
		}
	}
	for _, ingress := range all[*networkingv1.Ingress](e.content) {
		for _, c := range e.complaints(ingress) {
			if outages[c.Reason] == "" {
				add(refOf(kindIngress, ingress), c.Reason, c.Message, time.Time{})
			}
		}
	}
	return found
}

// subjectOf is the object or workload that a warning is about. It reports false if a rule covers the warning, or its cause or object is gone.
func (e *evaluation) subjectOf(event *corev1.Event) (Ref, bool) {
	involved := event.InvolvedObject
	ref := Ref{Kind: involved.Kind, Namespace: involved.Namespace, Name: involved.Name}
	o := e.byRef[ref]
	switch {
	case slices.Contains(covered[ref.Kind], event.Reason), strings.HasSuffix(ref.Kind, "Route") && event.Reason == "ParentNotFound":
		return ref, false
	case !e.Historical && (event.Reason == "ReleaseFailed" || event.Reason == "RollbackFailed") && event.Source.Component == "releases":
		return ref, false // the history has no records of releases
	case o == nil: // a kind that is not in the snapshot is taken to exist; another group may have a kind of the same name
		kind := kinds[ref.Kind]
		return ref, kind == nil || involved.APIVersion != "" && involved.GroupVersionKind().Group != kind.Group
	case involved.UID != "" && involved.UID != o.GetUID() && ref.Kind != kindNode, o.GetDeletionTimestamp() != nil, e.cleared(event, o):
		return ref, false
	}
	switch o := o.(type) {
	case *corev1.Pod:
		return e.of[o.UID].Ref, !placement.Finished(o)
	case *networkingv1.Ingress: // complaints has the gateway's current ones
		return ref, event.Source.Component != "gateway" || event.Reason == "CertificateFailed" && !e.lacksCertificate(o)
	case *networkingv1.NetworkPolicy: // it has no status, so a new version is an edit
		return ref, involved.ResourceVersion == "" || involved.ResourceVersion == o.ResourceVersion
	}
	return ref, true
}

// cleared reports whether an object's state shows that the cause of a warning is over.
func (e *evaluation) cleared(event *corev1.Event, o feed.Object) bool {
	is := func(reasons ...string) bool { return slices.Contains(reasons, event.Reason) }
	switch o := o.(type) {
	case *corev1.Pod:
		if is("ResizeDeferred", "ResizeError", "ResizeInfeasible") {
			return placement.PodCondition(o, corev1.PodResizePending) == nil && placement.PodCondition(o, corev1.PodResizeInProgress) == nil
		}
		return is("EvictionPostponed", "Frozen", filleddisk.ReasonPaused, "StartStuck") && e.diagnose(o).sign.Weight() <= Well.Weight()
	case *appsv1.DaemonSet:
		return is("FailedDaemonPod") && o.Status.NumberReady >= o.Status.DesiredNumberScheduled
	case *batchv1.CronJob:
		ranSince := o.Status.LastScheduleTime != nil && o.Status.LastScheduleTime.After(timeOf(event))
		return is("InvalidSchedule", "MissSchedule", "TooManyMissedTimes", "UnknownTimeZone", "UnparseableSchedule") && ranSince
	}
	return false
}

// maxWarnings bounds the warnings of an explanation; the newest are kept.
const maxWarnings = 10

// warningsAbout are the warnings about some objects, oldest first.
func (e *evaluation) warningsAbout(refs []Ref) (list []Warning) {
	for _, event := range e.events {
		involved := event.InvolvedObject
		ref := Ref{Kind: involved.Kind, Namespace: involved.Namespace, Name: involved.Name}
		o := e.byRef[ref]
		if o == nil || !slices.Contains(refs, ref) || e.isOfReplacedRevision(event) {
			continue
		}
		if involved.UID == "" || involved.UID == o.GetUID() || ref.Kind == kindNode {
			list = append(list, Warning{About: ref, Reason: event.Reason, Message: event.Message, Count: max(event.Count, 1), At: timeOf(event)})
		}
	}
	return list[max(0, len(list)-maxWarnings):]
}

// isOfReplacedRevision reports whether a warning is about the failure of a revision that its workload no longer has.
func (e *evaluation) isOfReplacedRevision(event *corev1.Event) bool {
	w := e.of[event.InvolvedObject.UID]
	if w == nil || !slices.Contains([]string{"RolloutFailed", "ReleaseFailed", "RollbackFailed"}, event.Reason) {
		return false
	}
	return e.workload(w) == nil || slices.ContainsFunc(w.pods, func(pod *corev1.Pod) bool {
		return w.stalled == nil && pod.CreationTimestamp.After(timeOf(event))
	}) || w.stalled != nil && timeOf(event).Before(w.stalled.since.Add(-time.Second))
}
