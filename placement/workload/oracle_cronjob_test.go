package workload

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/cronjob"
	"pgregory.net/rapid"

	"shoal/placement"
	"shoal/placement/internal/world"
)

// cronWorld is a world that events are applied to: ours or upstream's.
type cronWorld interface {
	cron() *batchv1.CronJob
	jobs() []*batchv1.Job
	edit(change func(*batchv1.CronJob))
	putJob(*batchv1.Job)
	deleteJob(*batchv1.Job)
}

// ourCrons is a world with one CronJob, planned by this package.
type ourCrons struct{ crons }

func (w ourCrons) jobs() []*batchv1.Job     { return w.View.Jobs.In("default") }
func (w ourCrons) putJob(j *batchv1.Job)    { w.Put(j) }
func (w ourCrons) deleteJob(j *batchv1.Job) { w.DeleteNow(j) }

func (w ourCrons) edit(change func(*batchv1.CronJob)) {
	c := w.cron().DeepCopy()
	change(c)
	w.Put(c)
}

func (w ourCrons) live(length time.Duration) {
	w.t.Helper()
	livePlans(w.World, w.t, placement.Ref{Kind: placement.KindCronJob, NamespacedName: types.NamespacedName{Namespace: "default", Name: "tick"}}, length)
}

// upstreamCrons is the same under upstream's controller.
type upstreamCrons struct{ upstreamAPI }

func startUpstreamCrons(ctx context.Context, t fataler, c *batchv1.CronJob) upstreamCrons {
	t.Helper()
	u := upstreamCrons{newUpstreamAPI(t, "jobs", "cronjobs")}
	_, err := u.client.BatchV1().CronJobs("default").Create(ctx, c.DeepCopy(), metav1.CreateOptions{})
	u.must(err)
	factory := informers.NewSharedInformerFactory(u.client, 0)
	batch := factory.Batch().V1()
	controller, err := cronjob.NewControllerV2(ctx, batch.Jobs(), batch.CronJobs(), u.client)
	u.must(err)
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	synctest.Wait() // until the informers watch, too
	go controller.Run(ctx, 1)
	return u
}

func (u upstreamCrons) cron() *batchv1.CronJob {
	return get(u.upstreamAPI, u.client.BatchV1().CronJobs("default"), "tick")
}

func (u upstreamCrons) jobs() []*batchv1.Job {
	list, err := u.client.BatchV1().Jobs("default").List(context.Background(), metav1.ListOptions{})
	u.must(err)
	return all(list.Items)
}

func (u upstreamCrons) edit(change func(*batchv1.CronJob)) {
	edit(u.upstreamAPI, u.client.BatchV1().CronJobs("default"), "tick", change)
}

func (u upstreamCrons) putJob(j *batchv1.Job) {
	_, err := u.client.BatchV1().Jobs("default").Update(context.Background(), j, metav1.UpdateOptions{})
	u.must(err)
}

func (u upstreamCrons) deleteJob(j *batchv1.Job) {
	u.must(u.client.BatchV1().Jobs("default").Delete(context.Background(), j.Name, metav1.DeleteOptions{}))
}

// cronPicture is everything that users see of the CronJob.
func cronPicture(w cronWorld) string {
	var b strings.Builder
	s := w.cron().Status
	at := func(t *metav1.Time) string {
		if t == nil {
			return "never"
		}
		return t.UTC().Format(time.DateTime)
	}
	fmt.Fprintf(&b, "last start %s, last success %s, active", at(s.LastScheduleTime), at(s.LastSuccessfulTime))
	for _, r := range s.Active {
		fmt.Fprintf(&b, " %s %s/%s", r.Kind, r.Namespace, r.Name)
	}
	for _, j := range slices.SortedFunc(slices.Values(w.jobs()), func(a, b *batchv1.Job) int { return strings.Compare(a.Name, b.Name) }) {
		fmt.Fprintf(&b, "\n%s %v %v ended %v owner %s", j.Name, j.Labels, j.Annotations, finishedCondition(j) != nil, j.OwnerReferences[0].Name)
	}
	return b.String()
}

// TestCronJobsAreUpstreams drives two equal worlds through the same events, one by our plans and one by upstream's controller, and compares
// everything after each.
func TestCronJobsAreUpstreams(t *testing.T) {
	handlers := utilruntime.ErrorHandlers
	utilruntime.ErrorHandlers = nil // one handler sleeps on a clock outside the synctest bubble
	defer func() { utilruntime.ErrorHandlers = handlers }()
	synctest.Test(t, func(t *testing.T) {
		rapid.Check(struct{ testing.TB }{t}, playCron)
	})
}

func playCron(t *rapid.T) {
	ctx, cancel := context.WithCancel(klog.NewContext(context.Background(), logr.Discard()))
	defer synctest.Wait()
	defer cancel()
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(90 * time.Second))) // no comparison at a start time
	c := newCrons(t, genSchedule(t)).cron().DeepCopy()
	c.CreationTimestamp = metav1.Time{}
	c.Spec.TimeZone = new(genZone(t))
	c.Spec.ConcurrencyPolicy = rapid.SampledFrom([]batchv1.ConcurrencyPolicy{batchv1.AllowConcurrent, batchv1.ForbidConcurrent, batchv1.ReplaceConcurrent}).Draw(t, "policy")
	ours := ourCrons{crons{world.New(), t}}
	ours.Now = time.Now()
	ours.Put(c)
	theirs := startUpstreamCrons(ctx, t, c)
	for range rapid.IntRange(1, 15).Draw(t, "steps") {
		ours.live(time.Duration(rapid.SampledFrom([]int{1, 1, 7, 60, 300}).Draw(t, "minutes")) * time.Minute)
		synctest.Wait()
		if got, want := cronPicture(ours), cronPicture(theirs); got != want {
			t.Fatalf("%s, ours:\n%s\nupstream's:\n%s", time.Now(), got, want)
		}
		event := genCronEvent(t)
		event(ours)
		event(theirs)
	}
}

// genSchedule draws no schedule with gaps, because upstream may miss the start times before a gap; see TestLastDueIsTheLast.
func genSchedule(t *rapid.T) string {
	return rapid.SampledFrom([]string{"* * * * *", "*/5 * * * *", "0 * * * *", "0 0 * * *", "15 3 * * *", "@every 7m"}).Draw(t, "schedule")
}

func genZone(t *rapid.T) string {
	return rapid.SampledFrom([]string{"Etc/UTC", "America/New_York", "Asia/Kolkata"}).Draw(t, "zone")
}

// genCronEvent draws an event that is valid in both worlds. The schedule never changes: upstream intends to start at the new schedule's
// next time, but any earlier wake-up of its controller, including the old schedule's next time, starts a Job for a past time. See
// TestANewScheduleBeginsNow.
func genCronEvent(t *rapid.T) func(cronWorld) {
	edit := func(change func(*batchv1.CronJob)) func(cronWorld) { return func(w cronWorld) { w.edit(change) } }
	onJob := func(act func(cronWorld, *batchv1.Job)) func(cronWorld) {
		which := rapid.IntRange(0, 3).Draw(t, "job")
		return func(w cronWorld) {
			if jobs := w.jobs(); which < len(jobs) {
				act(w, jobs[which].DeepCopy())
			}
		}
	}
	switch rapid.IntRange(0, 9).Draw(t, "event") {
	case 0, 1:
		return edit(func(c *batchv1.CronJob) { c.Spec.Suspend = new(!*c.Spec.Suspend) })
	case 2:
		deadline := rapid.SampledFrom([]*int64{nil, new(int64(0)), new(int64(30)), new(int64(200)), new(int64(4000))}).Draw(t, "deadline")
		return edit(func(c *batchv1.CronJob) { c.Spec.StartingDeadlineSeconds = deadline })
	case 3:
		limit := rapid.SampledFrom([]*int32{nil, new(int32(0)), new(int32(2))}).Draw(t, "limit")
		return edit(func(c *batchv1.CronJob) {
			c.Spec.SuccessfulJobsHistoryLimit, c.Spec.FailedJobsHistoryLimit = limit, limit
		})
	case 4:
		return onJob(func(w cronWorld, j *batchv1.Job) { w.deleteJob(j) })
	default:
		how := rapid.SampledFrom([]batchv1.JobConditionType{batchv1.JobComplete, batchv1.JobFailed}).Draw(t, "end")
		started := rapid.IntRange(0, 4).Draw(t, "started") > 0
		return onJob(func(w cronWorld, j *batchv1.Job) {
			if finishedCondition(j) != nil {
				return
			}
			j.Status.Conditions = []batchv1.JobCondition{{Type: how, Status: corev1.ConditionTrue}}
			if started {
				j.Status.StartTime = new(metav1.Now())
			}
			if how == batchv1.JobComplete {
				j.Status.CompletionTime = new(metav1.Now())
			}
			w.putJob(j)
		})
	}
}
