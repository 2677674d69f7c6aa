package api

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/registry/rest"
	serverstorage "k8s.io/apiserver/pkg/server/storage"
	"k8s.io/kubernetes/pkg/apis/batch"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/apis/scheduling"
	"k8s.io/kubernetes/pkg/controlplane"

	"shoal/placement"
)

// servedResources returns Kubernetes' default resources, plus pod groups and their workloads.
func servedResources() *serverstorage.ResourceConfig {
	served, version := controlplane.DefaultAPIResourceConfigSource(), schedulingv1beta1.SchemeGroupVersion
	served.EnableResources(version.WithResource("podgroups"), version.WithResource("workloads"))
	return served
}

// podGroupsName is the name of the admission plugin.
const podGroupsName = "PodGroupSupport"

// podGroups refuses fields whose feature gates are off, which would otherwise be accepted and then ignored. Upstream drops such fields
// silently before validating admission runs, so this is a mutating plugin.
type podGroups struct{ *admission.Handler }

func newPodGroups() *podGroups {
	return &podGroups{Handler: admission.NewHandler(admission.Create, admission.Update)}
}

// Admit implements admission.MutationInterface.
func (*podGroups) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if a.GetSubresource() != "" {
		return nil
	}
	var errs field.ErrorList
	switch o := a.GetObject().(type) {
	case *scheduling.PodGroup:
		errs = unsupported(field.NewPath("spec"), map[string]bool{
			"schedulingConstraints": o.Spec.SchedulingConstraints != nil, "resourceClaims": len(o.Spec.ResourceClaims) > 0,
			"preemptionPolicy": o.Spec.PreemptionPolicy != nil, "parentCompositePodGroupName": o.Spec.ParentCompositePodGroupName != nil,
		})
	case *scheduling.Workload:
		errs = unsupported(field.NewPath("spec"), map[string]bool{"compositePodGroupTemplates": len(o.Spec.CompositePodGroupTemplates) > 0})
		for i, t := range o.Spec.PodGroupTemplates {
			errs = append(errs, unsupported(field.NewPath("spec", "podGroupTemplates").Index(i), map[string]bool{
				"schedulingConstraints": t.SchedulingConstraints != nil, "resourceClaims": len(t.ResourceClaims) > 0,
				"preemptionPolicy": t.PreemptionPolicy != nil,
			})...)
		}
	case *batch.Job:
		// An existing Job has lost the field, and its pods are scheduled already. Its manifest may be applied again, also by a rollback.
		errs = unsupported(field.NewPath("spec"), map[string]bool{"scheduling": o.Spec.Scheduling != nil && a.GetOperation() == admission.Create})
	default:
		return nil
	}
	if len(errs) > 0 {
		return apierrors.NewInvalid(a.GetKind().GroupKind(), a.GetName(), errs)
	}
	return nil
}

// unsupported returns an error for each unsupported field under a path that is set.
func unsupported(path *field.Path, set map[string]bool) (errs field.ErrorList) {
	const composite = "groups of groups are not supported"
	for _, f := range []struct{ name, why string }{
		{"scheduling", "not supported: create a PodGroup, and name it in spec.template.spec.schedulingGroup"},
		{"schedulingConstraints", "not supported: give the pods a required podAffinity to each other, with that topologyKey"},
		{"resourceClaims", "not supported: name one ResourceClaim in each of the pods"},
		{"preemptionPolicy", "not supported: the policy of the pods' priority class applies"},
		{"parentCompositePodGroupName", composite},
		{"compositePodGroupTemplates", composite},
	} {
		if set[f.name] {
			errs = append(errs, field.Forbidden(path.Child(f.name), f.why))
		}
	}
	return errs
}

// disruptGroup marks the group of a preempted pod, if the group is disrupted as a whole. The preempting leader may lead another shard and know
// nothing of the group. With this mark in the same transaction, the group's own leader evicts the other pods, however quickly this pod disappears.
func (s *Server) disruptGroup(ctx context.Context, u user.Info, pod *core.Pod, why *corev1.PodCondition) error {
	named := pod.Spec.SchedulingGroup
	if why.Reason != corev1.PodReasonPreemptionByScheduler || named == nil || named.PodGroupName == nil {
		return nil
	}
	t := &target{resource: s.resources[schema.GroupKind{Group: scheduling.GroupName, Kind: "PodGroup"}], user: u, server: s}
	t.metadata = &metav1.ObjectMeta{Namespace: pod.Namespace, Name: *named.PodGroupName}
	ctx = t.requestContext(ctx, placement.UpdateStatus)
	stored, err := t.main.(rest.Getter).Get(ctx, *named.PodGroupName, &metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	group := stored.(*scheduling.PodGroup).DeepCopy()
	mode := group.Spec.DisruptionMode
	if mode == nil || mode.All == nil || meta.IsStatusConditionTrue(group.Status.Conditions, schedulingv1beta1.DisruptionTarget) {
		return nil
	}
	meta.SetStatusCondition(&group.Status.Conditions, metav1.Condition{
		Type: schedulingv1beta1.DisruptionTarget, Status: metav1.ConditionTrue, Reason: schedulingv1beta1.PodGroupReasonPreemptionByScheduler,
		Message: "pod " + pod.Name + " was preempted", ObservedGeneration: group.Generation, LastTransitionTime: why.LastTransitionTime,
	})
	t.object = group
	return t.update(ctx, t.status, "status")
}
