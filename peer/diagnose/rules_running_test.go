package diagnose

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/placement"
)

func TestKilledWorkerProcessIsExplained(t *testing.T) {
	p := newProject()
	pod := p.services["web"].pods[0]
	p.warning(refOf(placement.KindPod, pod), pod.UID, processOOMKilled, "The kernel killed a process of container main")
	for _, ref := range []Ref{{Kind: "Deployment", Namespace: "shop", Name: "web"}, refOf(placement.KindPod, pod)} {
		x, _ := p.snapshot().Explain(ref)
		if x.Severity == Well || !strings.Contains(x.Headline, "killed at its memory limit") || !strings.Contains(x.Detail, "container main") {
			t.Errorf("%s: %+v", ref.Kind, x)
		}
		if x, _ := NewSnapshot(p.cluster, now.Add(eventLife), false).Explain(ref); x.Severity != Well {
			t.Errorf("%s, an hour later: %+v", ref.Kind, x)
		}
	}
}

func TestScheduledServiceOfAnApp(t *testing.T) {
	p := newProject()
	cronJob := add(p.cluster, "CronJob", "shop", "dump", &batchv1.CronJob{})
	cronJob.Spec = batchv1.CronJobSpec{Schedule: "0 * * * *", ConcurrencyPolicy: batchv1.ForbidConcurrent}
	cronJob.Spec.JobTemplate.Spec.Template.Labels = map[string]string{composepod.ProjectLabel: "store", composepod.ServiceLabel: "dump"}
	p.job("dump-1", batchv1.JobComplete, 5, cronJob)
	p.job("dump-2", "", 0, cronJob)
	expect := func(verb, operation, line string) {
		t.Helper()
		snapshot, app := p.app()
		planned, err := snapshot.Operate(app, verb, "dump", nil)
		if err != nil || outlineOperation(planned) != operation {
			t.Errorf("%s: %+v, %v; want %s", verb, planned, err, operation)
		}
		if s := app.Services[2]; !strings.HasPrefix(s.Text+". "+s.Schedule, line) {
			t.Errorf("%s has %q and %q, want %q", s.Name, s.Text, s.Schedule, line)
		}
	}
	running := p.cluster[kinds["Job"].Prefix+"shop/dump-2"]
	running.SetCreationTimestamp(metav1.NewTime(now))
	expect(Restart, "dump keeps its schedule > ", "Waits for its schedule 0 * * * *. Last run succeeded 5m ago, next run at ")
	running.SetCreationTimestamp(metav1.NewTime(now.Add(-3 * time.Hour)))
	expect(Stop, "Stop dump PATCH DELETE > gone", "Skips its runs.")
	cronJob.Spec.Suspend = new(true)
	expect(Start, "Resume the schedule of dump PATCH > ", "Stopped. Last run succeeded 5m ago")
}
