package workload

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/localvolume"
	"shoal/placement"
)

// ordinalOf parses a pod's ordinal from its name. It reports false for a name that the set would not generate.
func ordinalOf(set, pod string) (int, bool) {
	digits, ok := strings.CutPrefix(pod, set+"-")
	if !ok || digits == "" || strings.Trim(digits, "0123456789") != "" {
		return 0, false
	}
	n, err := strconv.ParseInt(digits, 10, 32)
	return int(n), err == nil && strconv.FormatInt(n, 10) == digits
}

// create adds a pod and its missing claims. It creates no pod while one of its claims is about to be deleted.
func (s *statefulSet) create(ordinal int) {
	pod := s.newPod(ordinal)
	if _, taken := s.view.Pod(pod.Namespace, pod.Name); taken {
		s.cannotCreate(pod.Name, "there is a pod of that name that does not belong to it")
		return
	}
	if s.staleClaim(pod) || !s.createClaims(pod) {
		return
	}
	m := &member{pod: pod, ordinal: ordinal, created: true}
	s.replicas[ordinal] = m
	s.quota--
	s.plan.Add(placement.Change{Verb: placement.Create, Object: pod, Events: []placement.Event{s.told("Create", pod.Name)}})
	s.keepClaims(m)
}

// cannotCreate adds an event that says why a pod is missing, in upstream's wording.
func (s *statefulSet) cannotCreate(pod, why string) {
	s.plan.Say(s.warning(statefulSetComponent, "FailedCreate", fmt.Sprintf("create Pod %s in StatefulSet %s failed error: %s", pod, s.seen.Name, why)))
}

// newPod builds the pod of an ordinal: from the current revision below the partition, and otherwise from the update revision.
func (s *statefulSet) newPod(ordinal int) *corev1.Pod {
	revision, template := s.update, &s.seen.Spec.Template
	if s.keepsCurrent(ordinal) {
		if old := s.currentTemplate(); old != nil {
			revision, template = s.current, old
		}
	}
	pod := podFromTemplate(template, s.owner)
	pod.GenerateName, pod.Name, pod.UID = "", fmt.Sprintf("%s-%d", s.seen.Name, ordinal), s.names.UID()
	pod.Spec.Hostname, pod.Spec.Subdomain = pod.Name, s.seen.Spec.ServiceName
	setIdentity(pod, ordinal)
	pod.Labels[appsv1.StatefulSetRevisionLabel] = revision.Name
	s.mountClaims(pod, ordinal)
	bindToData(pod, dataNode(s.view, template, s.dataNodes[ordinal]))
	return pod
}

func (s *statefulSet) keepsCurrent(ordinal int) bool {
	if s.current == s.update || s.seen.Spec.UpdateStrategy.Type != appsv1.RollingUpdateStatefulSetStrategyType {
		return false
	}
	if r := s.seen.Spec.UpdateStrategy.RollingUpdate; r != nil {
		return ordinal < s.start+int(ptr.Deref(r.Partition, 0))
	}
	return ordinal < s.start+int(s.seen.Status.CurrentReplicas)
}

// currentTemplate returns the current revision's template, which it parses once. It returns nil if that fails.
func (s *statefulSet) currentTemplate() *corev1.PodTemplateSpec {
	if s.old == nil {
		old, err := templateOf(s.current)
		if err != nil {
			s.plan.Say(s.warning(statefulSetComponent, "FailedSync", err.Error()))
			return nil
		}
		s.old = old
	}
	return s.old
}

func setIdentity(pod *corev1.Pod, ordinal int) {
	if pod.Labels == nil {
		pod.Labels = map[string]string{}
	}
	pod.Labels[appsv1.StatefulSetPodNameLabel] = pod.Name
	pod.Labels[appsv1.PodIndexLabel] = strconv.Itoa(ordinal)
}

// keepIdentity repairs a pod's identity labels and the owner references of its claims.
func (s *statefulSet) keepIdentity(m *member) {
	if m.created || m.deleted {
		return
	}
	s.keepClaims(m)
	if m.pod.Labels[appsv1.StatefulSetPodNameLabel] == m.pod.Name {
		return
	}
	want := m.pod.DeepCopy()
	setIdentity(want, m.ordinal)
	change := placement.Updating(placement.Update, m.pod, want, s.told("Update", want.Name))
	if ref := metav1.GetControllerOfNoCopy(m.pod); ref == nil {
		s.adopt(want)
		change.ResourceVersion = "" // the adoption earlier in the plan replaces it
	}
	s.plan.Add(change)
}

func claimName(template *corev1.PersistentVolumeClaim, set string, ordinal int) string {
	return fmt.Sprintf("%s-%s-%d", template.Name, set, ordinal)
}

// mountClaims adds the pod's own claims as volumes, replacing any volumes of the same names.
func (s *statefulSet) mountClaims(pod *corev1.Pod, ordinal int) {
	var volumes []corev1.Volume
	for i := range s.seen.Spec.VolumeClaimTemplates {
		t := &s.seen.Spec.VolumeClaimTemplates[i]
		volumes = append(volumes, corev1.Volume{Name: t.Name, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claimName(t, s.seen.Name, ordinal)},
		}})
	}
	for _, v := range pod.Spec.Volumes {
		if !slices.ContainsFunc(volumes, func(o corev1.Volume) bool { return o.Name == v.Name }) {
			volumes = append(volumes, v)
		}
	}
	pod.Spec.Volumes = volumes
}

// claimOf returns a claim, including this plan's changes to it, or nil.
func (s *statefulSet) claimOf(name string) *corev1.PersistentVolumeClaim {
	if c, changed := s.claims[name]; changed {
		return c
	}
	c, ok := s.view.Claims.Get(s.seen.Namespace, name)
	if !ok {
		return nil
	}
	return c
}

// createClaims adds a pod's missing claims. It reports false if one of them is being deleted or migrated.
func (s *statefulSet) createClaims(pod *corev1.Pod) bool {
	ordinal, _ := ordinalOf(s.seen.Name, pod.Name)
	for i := range s.seen.Spec.VolumeClaimTemplates {
		t := &s.seen.Spec.VolumeClaimTemplates[i]
		name := claimName(t, s.seen.Name, ordinal)
		if have := s.claimOf(name); have != nil {
			if have.DeletionTimestamp != nil {
				s.cannotCreate(pod.Name, fmt.Sprintf("pvc %s is being deleted", name))
				return false
			}
			continue
		}
		if s.migrates(name) {
			s.cannotCreate(pod.Name, fmt.Sprintf("pvc %s is being migrated", name))
			s.plan.RecheckAt(s.now.Add(migrationRecheck))
			return false
		}
		c := t.DeepCopy()
		c.Name, c.Namespace, c.UID = name, s.seen.Namespace, s.names.UID()
		c.Labels = maps.Clone(c.Labels)
		if c.Labels == nil {
			c.Labels = map[string]string{}
		}
		maps.Copy(c.Labels, s.seen.Spec.Selector.MatchLabels)
		c.Status = corev1.PersistentVolumeClaimStatus{}
		c.OwnerReferences = s.claimOwners(c, pod, ordinal)
		s.claims[name] = c
		s.plan.Add(placement.Change{Verb: placement.Create, Object: c, Events: []placement.Event{{
			Regarding: s.seen, Type: corev1.EventTypeNormal, Reason: "SuccessfulCreate", Component: statefulSetComponent,
			Message: fmt.Sprintf("Create Claim %s Pod %s in StatefulSet %s success", name, pod.Name, s.seen.Name),
		}}})
	}
	return true
}

// migrationRecheck is the interval at which a set checks a claim that is being migrated. A change of a volume does not mark the set dirty.
const migrationRecheck = 10 * time.Second

// migrates reports whether a migration is about to re-create a missing claim. A claim from the template would start the pod without its data.
func (s *statefulSet) migrates(claim string) bool {
	if s.migrating == nil {
		s.migrating = map[string]bool{}
		for _, volume := range s.view.Volumes.All() {
			if ref := volume.Spec.ClaimRef; volume.Labels[localvolume.MigrationLabel] != "" && ref != nil && ref.Namespace == s.seen.Namespace {
				s.migrating[ref.Name] = true
			}
		}
	}
	return s.migrating[claim]
}

// retention reports whether claims are deleted with the set, and whether they are deleted when it scales down.
func (s *statefulSet) retention() (goWithSet, goWithPod bool) {
	p := s.seen.Spec.PersistentVolumeClaimRetentionPolicy
	if p == nil {
		return false, false
	}
	return p.WhenDeleted == appsv1.DeletePersistentVolumeClaimRetentionPolicyType,
		p.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
}

// staleClaim reports whether one of the pod's claims is owned by an earlier pod of the same name. The garbage collector
// would delete it under the new pod.
func (s *statefulSet) staleClaim(pod *corev1.Pod) bool {
	if _, goWithPod := s.retention(); !goWithPod {
		return false
	}
	ordinal, _ := ordinalOf(s.seen.Name, pod.Name)
	for i := range s.seen.Spec.VolumeClaimTemplates {
		c := s.claimOf(claimName(&s.seen.Spec.VolumeClaimTemplates[i], s.seen.Name, ordinal))
		if c != nil && slices.ContainsFunc(c.OwnerReferences, func(r metav1.OwnerReference) bool {
			return refersTo(r, "v1", "Pod", pod.Name) && r.UID != pod.UID
		}) {
			return true
		}
	}
	return false
}

func refersTo(r metav1.OwnerReference, version, kind, name string) bool {
	return r.APIVersion == version && r.Kind == kind && r.Name == name
}

// keepClaims makes the owner references of a pod's claims match the retention policy.
func (s *statefulSet) keepClaims(m *member) {
	for i := range s.seen.Spec.VolumeClaimTemplates {
		name := claimName(&s.seen.Spec.VolumeClaimTemplates[i], s.seen.Name, m.ordinal)
		c := s.claimOf(name)
		if c == nil || s.claims[name] != nil {
			continue // created by this plan with the right references
		}
		owners := s.claimOwners(c, m.pod, m.ordinal)
		if apiequality.Semantic.DeepEqual(owners, c.OwnerReferences) {
			continue
		}
		want := c.DeepCopy()
		want.OwnerReferences = owners
		s.claims[name] = want
		s.plan.Add(placement.Updating(placement.Update, c, want))
	}
}

// claimOwners returns the owner references that a claim should have. The set owns the claim if the claim is deleted with the set. The pod
// owns it once the pod is scaled away, if the claim is deleted with the pod. Nothing is added to a claim that has another controller, or
// that refers to an earlier set or pod of the same name.
func (s *statefulSet) claimOwners(c *corev1.PersistentVolumeClaim, pod *corev1.Pod, ordinal int) []metav1.OwnerReference {
	goWithSet, goWithPod := s.retention()
	var others []metav1.OwnerReference
	foreign := false
	for _, r := range c.OwnerReferences {
		isSet, isPod := refersTo(r, "apps/v1", "StatefulSet", s.seen.Name), refersTo(r, "v1", "Pod", pod.Name)
		if isSet && r.UID != s.seen.UID || isPod && r.UID != pod.UID {
			return c.OwnerReferences
		}
		if !isSet && !isPod {
			others = append(others, r)
			foreign = foreign || ptr.Deref(r.Controller, false)
		}
	}
	condemned := !s.inRange(ordinal)
	switch {
	case foreign && (goWithSet || goWithPod):
		return others
	case condemned && goWithPod:
		return append(others, *metav1.NewControllerRef(pod, corev1.SchemeGroupVersion.WithKind("Pod")))
	case goWithSet:
		return append(others, s.reference())
	}
	return others
}
