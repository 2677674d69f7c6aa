package impact

import (
	"reflect"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"shoal/internal/rules/localvolume"
	"shoal/placement/replvol"
)

func (c *cluster) volumes() (all []*corev1.PersistentVolume) {
	for _, o := range c.objects {
		if volume, is := o.Object.(*corev1.PersistentVolume); is {
			all = append(all, volume)
		}
	}
	return all
}

// loseClaim lists a bound claim, unless its volume is known to be retained. A claim outlasts its deletion while users run.
func (c *cluster) loseClaim(claim *corev1.PersistentVolumeClaim, users []*corev1.Pod) {
	if claim.Spec.VolumeName == "" {
		return
	}
	volumes, size := c.volumes(), claim.Spec.Resources.Requests.Storage()
	what, provisioner := "its volume and all its files", ""
	switch i := slices.IndexFunc(volumes, func(v *corev1.PersistentVolume) bool { return v.Name == claim.Spec.VolumeName }); {
	case i < 0:
		what = "all its files, unless the reclaim policy of its volume is Retain"
		provisioner = claim.Annotations[storagehelpers.AnnStorageProvisioner]
	case volumes[i].Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain:
		return
	case volumes[i].DeletionTimestamp == nil:
		provisioner = volumes[i].Annotations[storagehelpers.AnnDynamicallyProvisioned]
	}
	if len(users) > 0 {
		what += ", as soon as pod " + users[0].Name + ", which uses it, is replaced or deleted"
	} else if claim.DeletionTimestamp != nil {
		what += ", because the claim was deleted and only running pods hold it"
	}
	lose := c.lose
	if provisioner == localvolume.Provisioner || provisioner == replvol.Driver {
		lose = c.loseLater
	}
	lose("PersistentVolumeClaim %s (%s): %s", nameOf(claim), size, what)
}

// holds reports whether a pod keeps a deleted claim from going.
func holds(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	return pod.Namespace == claim.Namespace && pod.Spec.NodeName != "" && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim.Name
	})
}

// users returns the pods that hold a claim, and are not among the deleted objects.
func (c *cluster) users(claim *corev1.PersistentVolumeClaim, deleted []Object) (pods []*corev1.Pod) {
	for _, o := range c.objects {
		if pod, is := o.Object.(*corev1.Pod); is && holds(pod, claim) && !slices.Contains(deleted, o) {
			pods = append(pods, pod)
		}
	}
	return pods
}

// loseHeldClaims lists the claims that were deleted earlier, and go with these pods. It skips the listed objects, and reports whether it found any.
func (c *cluster) loseHeldClaims(pods []*corev1.Pod, listed []Object) bool {
	before := c.count()
	for _, o := range c.objects {
		claim, is := o.Object.(*corev1.PersistentVolumeClaim)
		if !is || claim.DeletionTimestamp == nil || slices.Contains(listed, o) {
			continue
		}
		users := c.users(claim, nil)
		others := slices.DeleteFunc(slices.Clone(users), func(pod *corev1.Pod) bool { return slices.Contains(pods, pod) })
		if len(others) < len(users) {
			c.loseClaim(claim, others)
		}
	}
	return c.count() > before
}

// podsOf returns the pods that a workload owns.
func (c *cluster) podsOf(workload Object) (pods []*corev1.Pod) {
	for _, o := range c.cascade(workload) {
		if pod, is := o.Object.(*corev1.Pod); is && o != workload && workload.GetNamespace() != "" {
			pods = append(pods, pod)
		}
	}
	return pods
}

func (c *cluster) loseVolume(volume *corev1.PersistentVolume) {
	if volume.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return
	}
	when := ""
	if ref := volume.Spec.ClaimRef; ref != nil && volume.Status.Phase == corev1.VolumeBound {
		when = ", as soon as the claim " + ref.Namespace + "/" + ref.Name + " is deleted"
	}
	c.lose("PersistentVolume %s (%s): all its files%s", volume.Name, volume.Spec.Capacity.Storage(), when)
}

// loseLocalVolumes lists the volumes that only one node can mount.
func (c *cluster) loseLocalVolumes(node string) {
	for _, volume := range c.volumes() {
		affinity := volume.Spec.NodeAffinity
		if affinity == nil || affinity.Required == nil || len(affinity.Required.NodeSelectorTerms) != 1 {
			continue
		}
		term := affinity.Required.NodeSelectorTerms[0]
		if !slices.ContainsFunc(slices.Concat(term.MatchExpressions, term.MatchFields), func(r corev1.NodeSelectorRequirement) bool {
			return r.Operator == corev1.NodeSelectorOpIn && slices.Equal(r.Values, []string{node})
		}) {
			continue
		}
		name := "PersistentVolume " + volume.Name
		if ref := volume.Spec.ClaimRef; ref != nil {
			name = "PersistentVolumeClaim " + ref.Namespace + "/" + ref.Name
		}
		c.lose("%s (%s): its files are only on %s and become unreachable", name, volume.Spec.Capacity.Storage(), node)
	}
}

// loseEmptyDirs skips finished pods, whose volumes are already gone.
func (c *cluster) loseEmptyDirs(pods []*corev1.Pod, when string) {
	for _, pod := range pods {
		var names []string
		for _, volume := range pod.Spec.Volumes {
			if volume.EmptyDir != nil {
				names = append(names, volume.Name)
			}
		}
		if len(names) > 0 && pod.Spec.NodeName != "" && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			c.lose("Pod %s: the files in emptyDir %s%s", nameOf(pod), strings.Join(names, ", "), when)
		}
	}
}

// ordinalOf returns the ordinal of the pod that a claim of a StatefulSet belongs to, or -1 for any other object.
func ordinalOf(set *appsv1.StatefulSet, o Object) int {
	if _, is := o.Object.(*corev1.PersistentVolumeClaim); !is || o.GetNamespace() != set.Namespace {
		return -1
	}
	for _, template := range set.Spec.VolumeClaimTemplates {
		if rest, found := strings.CutPrefix(o.GetName(), template.Name+"-"+set.Name+"-"); found {
			if ordinal, err := strconv.Atoi(rest); err == nil {
				return ordinal
			}
		}
	}
	return -1
}

// deletedWithSet reports whether parent is a StatefulSet whose retention policy deletes the claim o with it.
func deletedWithSet(parent, o Object) bool {
	set, is := parent.Object.(*appsv1.StatefulSet)
	return is && set.Spec.PersistentVolumeClaimRetentionPolicy != nil && ordinalOf(set, o) >= 0 &&
		set.Spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
}

// ordinals returns the range of a workload's replicas. A Scale omits a count of 0.
func ordinals(o *unstructured.Unstructured, start int) (from, to int) {
	if given, is := field(o, "spec", "ordinals", "start").(int64); is {
		start = int(given)
	}
	replicas, _ := field(o, "spec", "replicas").(int64)
	return start, start + int(replicas)
}

// update covers the updates that delete data: a Delete policy for a released volume, fewer replicas, and a new pod template.
func (c *cluster) update(target Object, before, after *unstructured.Unstructured) {
	switch typed := target.Object.(type) {
	case *corev1.PersistentVolume:
		if typed.Status.Phase == corev1.VolumeReleased {
			policy, _ := field(after, "spec", "persistentVolumeReclaimPolicy").(string)
			changed := typed.DeepCopy()
			changed.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimPolicy(policy)
			c.loseVolume(changed)
		}
	case *appsv1.StatefulSet:
		c.scaleDown(typed, before, after)
	}
	pods := c.podsOf(target)
	_, was := ordinals(before, 0)
	_, is := ordinals(after, 0)
	replaces := !reflect.DeepEqual(field(before, "spec", "template"), field(after, "spec", "template"))
	if replaces || is < was {
		c.loseHeldClaims(pods, nil)
	}
	c.losses.Confirm = c.count() > 0
	if replaces {
		c.loseEmptyDirs(pods, ", when the pod is replaced")
	} else if is < was {
		c.loseEmptyDirs(pods, ", if this pod is removed")
	}
}

// scaleDown lists the claims that a StatefulSet deletes with the pods that an update removes.
func (c *cluster) scaleDown(set *appsv1.StatefulSet, before, after *unstructured.Unstructured) {
	policy, given := field(after, "spec", "persistentVolumeClaimRetentionPolicy", "whenScaled").(string)
	start := 0
	if !given { // after is a Scale: the API server defaults the policy of a StatefulSet
		if current := set.Spec.PersistentVolumeClaimRetentionPolicy; current != nil {
			policy = string(current.WhenScaled)
		}
		if set.Spec.Ordinals != nil {
			start = int(set.Spec.Ordinals.Start)
		}
	}
	if policy != string(appsv1.DeletePersistentVolumeClaimRetentionPolicyType) {
		return
	}
	oldFrom, oldTo := ordinals(before, start)
	from, to := ordinals(after, start)
	for _, o := range c.objects {
		if n := ordinalOf(set, o); n >= oldFrom && n < oldTo && (n < from || n >= to) {
			c.loseClaim(o.Object.(*corev1.PersistentVolumeClaim), nil)
		}
	}
}
