package compose

import (
	corev1 "k8s.io/api/core/v1"

	"shoal/peer/apps/release/variables"
)

// nameJobs names each Job after the whole release, so that one-shot services run again with every change, and only then.
//
// The hash is frozen: a new name runs every deployed migration and seed again. Whatever a later version adds to the objects of an unchanged
// project is added after this step. TestUnchangedProjectsStayUnchanged checks that.
func (c *converter) nameJobs() {
	current := c.hashRelease(c.result.Objects, wholePod)
	c.shape = c.hashShape()
	withoutFiles := variables.JobHash(c.Salt, c.shape, sortedKeys(c.result.SecretSources))
	for _, s := range c.services {
		if !s.job || s.isScheduled() {
			continue
		}
		s.workload = variables.JobName(s.name, current)
		s.releaseHash = current
		for _, old := range c.Cluster.Workloads {
			switch {
			case old.Labels[ServiceLabel] != s.name:
			case old.ReleaseHash == "":
				c.keepUnannotatedJob(s, old.JobName, current)
			case old.ReleaseHash == current:
				s.workload = old.JobName
				s.releaseHash = current
			case old.ReleaseHash == withoutFiles: // `peer env set --deploy` has run the Job for this release
				s.workload = old.JobName
				s.releaseHash = withoutFiles
			}
		}
	}
}

// keepJobsOfVariables keeps the Jobs that `peer env set --deploy` has run for the release with its present Secrets.
func (c *converter) keepJobsOfVariables() {
	hash := variables.JobHash(c.Salt, c.shape, sortedKeys(c.result.SecretSources))
	for _, s := range c.services {
		if old := s.deployed; s.job && !s.isScheduled() && old != nil && old.ReleaseHash == hash && s.workload != old.JobName {
			s.workload = old.JobName
			s.releaseHash = hash
			if s.former != nil && !old.hasMountsOf(&s.pod) {
				s.usePodOf(s.former)
			}
		}
	}
}

func wholePod(pod corev1.PodTemplateSpec) corev1.PodTemplateSpec { return pod }

func (c *converter) hashRelease(objects []Object, view func(corev1.PodTemplateSpec) corev1.PodTemplateSpec) string {
	release := []any{objects}
	for _, s := range c.services {
		release = append(release, view(s.pod), s.GetScale(), s.DependsOn, s.deploy, s.Restart)
		if s.isScheduled() {
			release = append(release, s.shoal.Schedule)
		}
	}
	return hash(c.Salt, release)
}
