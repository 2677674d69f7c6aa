package history

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"sigs.k8s.io/yaml"

	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// BenchmarkWeek archives a week of 1,000 pods in one shard, each replaced five times a day, and then reads points in time. Each pod is written four
// times and has five events, with unique names, UIDs and container IDs.
func BenchmarkWeek(b *testing.B) {
	const pods, apart = 1000, 24 * time.Hour / 5000
	var pod corev1.Pod
	if text, err := os.ReadFile("testdata/pod.yaml"); err != nil || yaml.Unmarshal(text, &pod) != nil {
		b.Fatal("the pod cannot be read: ", err)
	}
	dir, shard := b.TempDir(), newReplica()
	a := shard.archive(dir, Limits{Age: 7 * 24 * time.Hour, Bytes: 1 << 30})
	write := func(key string, o interface{ Marshal() ([]byte, error) }) {
		value, _ := o.Marshal()
		shard.write(100*time.Millisecond, store.Op{Key: key, Value: value})
	}
	var keys [pods][]store.Op // the ops that delete each slot's current pod
	var moments []store.Revision
	for i := range 7*5*pods + pods {
		if keys[i%pods] != nil {
			moments = append(moments, shard.write(apart-time.Second, keys[i%pods]...))
			a.Keep()
		}
		pod.Name, pod.UID = fmt.Sprintf("app-%d-%s", i%pods/5, strings.ToLower(rand.Text()[:5])), uuid.NewUUID()
		pod.CreationTimestamp, pod.Status.ContainerStatuses[0].ContainerID = metav1.NewTime(shard.now), "containerd://"+rand.Text()+rand.Text()
		keys[i%pods] = []store.Op{{Key: feed.Pods + "shop/" + pod.Name, Delete: true}}
		for version := range 4 {
			pod.Status.Conditions[version].LastTransitionTime.Time = shard.now
			write(keys[i%pods][0].Key, &pod)
		}
		for _, reason := range []string{"Scheduled", "Pulled", "Created", "Started", "Killing"} {
			event := &corev1.Event{
				ObjectMeta:     metav1.ObjectMeta{Namespace: "shop", Name: fmt.Sprintf("%s.%x", pod.Name, shard.now.UnixNano()), UID: uuid.NewUUID()},
				InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "shop", Name: pod.Name, UID: pod.UID},
				Reason:         reason, Message: reason + " container " + pod.Spec.Containers[0].Image, LastTimestamp: metav1.NewTime(shard.now),
			}
			keys[i%pods] = append(keys[i%pods], store.Op{Key: feed.Registry + "events/shop/" + event.Name, Delete: true})
			write(feed.Registry+"events/shop/"+event.Name, event)
		}
		a.Keep()
	}
	var slowest time.Duration
	for turn := 1; b.Loop(); turn++ {
		begun, question := time.Now(), Query{About: aboutState, Shard: 1, Prefixes: []string{feed.Pods}, At: moments[turn*7919%len(moments)]}
		if out, err := a.respond(question); err != nil || len(out.changes) != pods-1 {
			b.Fatal(len(out.changes), err)
		}
		slowest = max(slowest, time.Since(begun))
	}
	size := 0.0
	files, _ := filepath.Glob(dir + "/1/*")
	for _, file := range files {
		if info, err := os.Stat(file); err == nil {
			size += float64(info.Size())
		}
	}
	b.ReportMetric(size/(1<<20), "MiB")
	b.ReportMetric(float64(pod.Size()), "B/pod")
	b.ReportMetric(float64(slowest.Milliseconds()), "ms/slowest")
}
