package compose

// This file reads what earlier releases have deployed. No migration can rewrite such a project: the name of a Job depends on files that only
// the client has, and `peer undo` brings old manifests back.
//
// Two general rules also protect old projects. The role edit of 0.5 deployed without knowing the nodes, which grandfathered.go covers.
// A claim of 0.3 promised to get no local files, and it has no syncAnnotation.

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// copiesAnnotation lists, one a line, the targets of a pod template that 0.3 deployed as copies.
const copiesAnnotation = "compose.shoal.io/copies"

func (w *Workload) isOf03() bool { return w.Annotations[conversionAnnotation] == "" }

// isMistakenJob reports whether a Job may be a worker. 0.3 took workers for Jobs, which never completed.
func (w *Workload) isMistakenJob() bool { return w.isOf03() && !w.Completed }

// copiesAsBefore reports whether a mount stays the copy that 0.3 made of it, with files that every user can read.
func (s *service) copiesAsBefore(v types.ServiceVolumeConfig) bool {
	old := s.deployed
	switch {
	case old == nil:
		return false
	case !old.isOf03():
		return slices.Contains(strings.Split(old.Annotations[copiesAnnotation], "\n"), v.Target)
	}
	_, source := mountAt(&old.Spec, v.Target)
	return source.Image != nil || source.Secret != nil
}

// recordCopy tells the next conversion that copiesAsBefore holds for a mount.
func (s *service) recordCopy(v types.ServiceVolumeConfig) {
	targets := []string{v.Target}
	if recorded := s.pod.Annotations[copiesAnnotation]; recorded != "" {
		targets = append(targets, strings.Split(recorded, "\n")...)
	}
	slices.Sort(targets)
	s.pod.Annotations[copiesAnnotation] = strings.Join(targets, "\n")
}

// noteUpgrade explains restarts that no edit has caused.
func (c *converter) noteUpgrade() {
	var names []string
	for _, s := range c.services {
		switch {
		case s.deployed == nil || !s.deployed.isOf03():
		case s.job:
			names = append(names, s.Name+" (runs again)")
		case c.whyRecreate(s) != "":
			names = append(names, s.Name+" (with downtime)")
		default:
			names = append(names, s.Name)
		}
	}
	if len(names) > 0 {
		c.warn(warning.Downtime, "services", "Shoal 0.3 deployed these services, and the new conversion restarts them once: %s",
			strings.Join(names, ", "))
	}
}

// keepUnannotatedJob keeps a Job that has no releaseAnnotation, as before 0.7, if it ran for the release with the hash current.
func (c *converter) keepUnannotatedJob(s *service, name, current string) {
	switch name {
	case variables.JobName(s.name, current): // 0.6 had today's hash, and the annotation alone is not worth a revision
		s.workload = name
		s.releaseHash = ""
	case variables.JobName(s.name, c.hashRelease(objectsOf05(c.result.Objects), wholePod)):
		// The annotation makes the next change of a network count, which the hash of 0.5 does not cover.
		s.workload = name
		s.releaseHash = current
	}
}

// objectsOf05 returns the objects without what 0.6 added to its hash: the Services of networks, and the endpoint mode.
func objectsOf05(objects []Object) []Object {
	objects = slices.DeleteFunc(slices.Clone(objects), Object.isMembership)
	for i, object := range objects {
		if service, is := object.Object.(*corev1.Service); is {
			service = service.DeepCopy()
			delete(service.Annotations, annotations.EndpointMode)
			objects[i].Object = service
		}
	}
	if len(objects) == 0 { // JSON tells nil from an empty list
		return nil
	}
	return objects
}
