package compose

import (
	"cmp"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/warning"
)

func (s *service) isScheduled() bool { return s.shoal.Schedule != "" }

// checkSchedule checks a scheduled service. It drops, with a warning, what `extends` brings along from a server.
func (c *converter) checkSchedule(s *service) {
	key := s.key(extension + ".schedule")
	s.shoal.Schedule = cronjobs.Normalize(s.shoal.Schedule)
	if err := cronjobs.Check(s.shoal.Schedule); err != nil {
		c.refuse(key, `write minute, hour, day of month, month and day of week (0 to 7), such as "0 3 * * *", or write @daily or @hourly`,
			"%q is not a valid schedule: %v", s.shoal.Schedule, err)
	}
	if cronjobs.MatchesEitherDay(s.shoal.Schedule) {
		c.warn(warning.Surprise, key, "%q runs on each day that matches the day of the month or the day of the week; if both must match, write * "+
			"for one, and check it in the command", s.shoal.Schedule)
	}
	if s.shoal.Job != nil || s.deploy.Mode == "global" {
		c.refuse(key, "remove x-shoal.job and deploy.mode", "a scheduled service runs once at each start time")
	}
	for _, name := range c.Project.ServiceNames() {
		if _, depends := c.Project.Services[name].DependsOn[s.Name]; depends {
			c.refuse("services."+name+".depends_on."+s.Name, "remove the dependency", "%s is scheduled, so a release does not start it", s.Name)
		}
	}
	if s.GetScale() > 1 {
		c.warn(warning.Ignored, s.key("deploy.replicas"), "ignored: each run of a scheduled service has one pod")
		s.Scale = new(1)
	}
	if s.hasURL() {
		c.warn(warning.Ignored, s.key(extension+".url"), "ignored: a scheduled service serves no requests")
		s.shoal.URL = urlList{}
	}
}

// timeZone returns the zone of the service's variable TZ, as cron in its container would.
func (c *converter) timeZone(s *service) string {
	zone := cmp.Or(strings.TrimPrefix(ptr.Deref(s.Environment["TZ"], ""), ":"), "UTC")
	if !cronjobs.IsZone(zone) {
		c.refuse(s.key("environment.TZ"), "write a name such as Europe/Berlin", "the schedule needs a time zone, and %q is none", zone)
	}
	return zone
}

func (c *converter) addCronJob(s *service, meta metav1.ObjectMeta) {
	if s.GetScale() == 0 {
		return
	}
	run := batchv1.JobTemplateSpec{ObjectMeta: c.meta(s, ""), Spec: s.jobSpec()}
	// A run that loses its node or its container, or is evicted, starts again and uses up no retry.
	run.Spec.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
		Action:          batchv1.PodFailurePolicyActionIgnore,
		OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}},
	}}}
	// A run may outlast its release. It must not wait for a Job or a service that is gone, because it would hold back all later runs.
	dependencies, _ := annotations.Dependencies(meta.Annotations) // this package wrote them
	for i := range dependencies {
		dependencies[i].Optional = true
	}
	run.Annotations = map[string]string{}
	if len(dependencies) > 0 {
		run.Annotations[annotations.After] = annotations.FormatDependencies(dependencies)
	}
	s.annotateDataNode(run.Annotations)
	zone := c.timeZone(s)
	c.note(s.key(""), "runs on the schedule %q in the time zone %s", s.shoal.Schedule, zone)
	if c.Project.Preview != nil {
		c.note(s.key(extension+".schedule"), "the schedule runs in the preview too, and can reach outside services such as mail; to turn it off, "+
			"add `%s` to compose.preview.yaml", ServiceLine(s.Name, "scale", "0"))
	}
	c.add(s.key(""), batchv1.SchemeGroupVersion, &batchv1.CronJob{ObjectMeta: meta, Spec: batchv1.CronJobSpec{
		Schedule: s.shoal.Schedule, TimeZone: &zone, JobTemplate: run, ConcurrencyPolicy: batchv1.ForbidConcurrent,
		Suspend: new(false), // an apply without the field would leave the CronJob as `peer stop` has set it
	}})
}
