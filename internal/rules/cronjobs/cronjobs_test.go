package cronjobs

import (
	"fmt"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestCheck(t *testing.T) {
	for text, want := range map[string]string{
		"0 3 * * *": "<nil>", "*/5 * * * MON-fri": "<nil>", "@daily": "<nil>", "0 0 29 2 *": "<nil>",
		"0 0 30 2 1": "<nil>", // either the day of the month or the day of the week
		"0 0 30 2 *": "never run", "0 0 31 4,6 *": "never run", "0 0 0 3 * *": "5 fields", "60 * * * *": "above maximum",
		"*/0 * * * *": "positive", "@reboot": "@reboot", "@every 5s": "interval", "TZ=UTC": "variable TZ", "CRON_TZ=UTC 0 3 * * *": "variable TZ",
		"": "empty",
	} {
		if got := fmt.Sprint(Check(text)); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

func TestRuns(t *testing.T) {
	now := time.Date(2027, time.July, 1, 12, 0, 0, 0, time.UTC)
	cronJob := &batchv1.CronJob{Spec: batchv1.CronJobSpec{
		Schedule: "0 9 * * *", TimeZone: new("America/Los_Angeles"), ConcurrencyPolicy: batchv1.ForbidConcurrent,
	}}
	cronJob.UID = "own"
	job := func(result batchv1.JobConditionType, age time.Duration) *batchv1.Job {
		at := metav1.NewTime(now.Add(-age))
		j := &batchv1.Job{}
		j.Status.Conditions = []batchv1.JobCondition{{Type: result, Status: corev1.ConditionTrue, LastTransitionTime: at}}
		j.CreationTimestamp = at
		j.OwnerReferences = []metav1.OwnerReference{{Kind: Kind, UID: "own", Controller: new(true)}}
		return j
	}
	foreign := job(batchv1.JobFailed, time.Second)
	foreign.OwnerReferences = nil
	runs := New(cronJob)
	for _, step := range []struct {
		job     *batchv1.Job
		want    string
		overrun bool
	}{
		{foreign, "no finished run yet", false},
		{job(batchv1.JobFailed, 5*time.Hour), "last run failed 5h ago", false},
		{job(batchv1.JobComplete, 9*time.Hour), "last run failed 5h ago", false},
		{job(batchv1.JobComplete, 5*time.Minute), "last run succeeded 5m ago", false},
		{job("", 19*time.Hour), "last run succeeded 5m ago", false},
		{job("", 44*time.Hour), "last run succeeded 5m ago", true},
	} {
		runs.Add(step.job)
		// https://github.com/Dokploy/dokploy/issues/2935
		want := step.want + ", next run at 2027-07-01 09:00 PDT"
		if got := runs.Describe(now); got != want || (runs.Overrun(now) != nil) != step.overrun {
			t.Errorf("got %q, want %q; the overrun is %v", got, want, runs.Overrun(now))
		}
	}
	cronJob.Spec.Suspend = new(true)
	if got := runs.Describe(now); got != "last run succeeded 5m ago" || runs.Overrun(now) != nil {
		t.Errorf("suspended: %q", got)
	}
}
