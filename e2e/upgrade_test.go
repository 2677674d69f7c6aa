package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// The namespaces of the workloads that must not notice anything.
const (
	upgraded  = "upgraded"
	resolving = "resolving"
)

// TestUpgradeOfTheLastRelease upgrades a cluster with one command of the release: first to a build that does not start, then to this one.
// Meanwhile users write, read, watch, resolve names and ask a Service. No request may fail, and no container may restart. Then this version
// does the same to its successor, and restores the release's backup.
//
// The steps share one lab and build on one another, so the first failure ends it. It runs without other clusters beside it: a node that could
// not renew its lease for some seconds would end pods.
func TestUpgradeOfTheLastRelease(t *testing.T) {
	c := openClusterOf(t, lab.Config{Peers: 3, Binary: peerOf(t, lastRelease)}, faults.Config{})
	awaitShards(t, c.Peers[0], 3, 0)
	u := &upgrade{cluster: c, whole: t, recording: recordDir(t), backup: filepath.Join(c.Dir, "backup")}
	u.takeSteps(t, []step{
		{"the release has work to do", u.deploy},
		{"a broken build is rolled back", func(t *testing.T) { u.rollBroken(t, lastRelease[:7]) }},
		{"users begin", u.use},
		{"one host runs this version beside the release, and goes back", u.tryOneHost},
		{"all hosts are upgraded", func(t *testing.T) {
			u.rollOut(t, tools.peer, testedVersion)
			u.unnoticed(t, len(c.Peers))
		}},
		{"nobody has noticed", u.end},
		{"a newer version is rolled out", u.roll},
		{"the release's backup is restored", u.restore},
	})
}

// step is a part of an upgrade.
type step struct {
	name string
	test func(t *testing.T)
}

// upgrade is a cluster whose peers are replaced, and those who use it.
type upgrade struct {
	*cluster
	whole   *testing.T             // which the steps belong to
	clients []kubernetes.Interface // one for each peer; they repeat nothing
	vip     string
	before  string // the identities of the workloads' containers
	// recording is where the StatefulSet's containers write down when they ran, backup the release's file.
	recording, backup string
	contents          map[string]string
	settings          string

	// inUse has a lock for each peer: who makes a request through it holds it for reading, who replaces it for writing.
	inUse [3]sync.RWMutex

	users    []*requester
	watchers []*counterWatch
	counters []*counter
}

// through makes a request through one peer, or through its neighbour while that one is being replaced.
func (u *upgrade) through(n int, request func(peer int) error) error {
	n %= len(u.inUse)
	for !u.inUse[n].TryRLock() {
		n = (n + 1) % len(u.inUse)
	}
	defer u.inUse[n].RUnlock()
	if err := request(n); err != nil {
		return fmt.Errorf("through %s: %w", u.Peers[n].Name, err)
	}
	return nil
}

// deploy creates the workloads, and backs up the cluster.
func (u *upgrade) deploy(t *testing.T) {
	for n := range u.Peers {
		u.clients = append(u.clients, u.clientWithin(t, n, requestTimeout))
	}
	u.kubectl(t, "create", "namespace", upgraded)
	u.kubectl(t, "create", "secret", "generic", "hidden", "-n", upgraded, "--from-literal=password=swordfish")
	u.apply(t, upgraded, patient(web("web", 3, "steady"))+`
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: near}, spec: {internalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
---
`+withClaim(patient(recorded("db", 3, u.recording))))
	u.before = u.steady(t)
	u.kubectl(t, "exec", "db-0", "-n", upgraded, "--", "sh", "-c", "echo precious > /data/file")
	u.vip = u.serviceIP(t, upgraded, "web")
	near := u.serviceIP(t, upgraded, "near")
	for _, peer := range u.Peers {
		u.answers(t, "the Service from "+peer.Name, peer.Host, near, "steady")
	}
	u.contents = u.objects(t, upgraded)
	var err error
	if u.settings, err = u.Peers[2].Command(t.Context(), "set"); err != nil || len(settingValues(u.settings)) < 3 {
		t.Fatalf("%s: %v", u.settings, err)
	}
	if _, err := u.Peers[2].Command(t.Context(), "backup", "create", u.backup); err != nil {
		t.Fatal(err)
	}
}

// use starts the clients that must notice nothing.
func (u *upgrade) use(t *testing.T) {
	near := u.serviceIP(t, upgraded, "near")
	u.count(t)
	u.keepResolving(t)
	for n, peer := range u.Peers {
		u.watchers = append(u.watchers, u.watchCounters(t, n))
		// Also while the peer of this very host is away. Between hosts traffic pauses then, where the kernel has no WireGuard.
		u.users = append(u.users, u.keepAsking(u.whole, "the Service from "+peer.Name, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			_, err := peer.Host.Fetch(ctx, "http://"+near+"/")
			return err
		}))
	}
}

// keepResolving starts a pod that logs each lookup, on the host that changes its version most often.
func (u *upgrade) keepResolving(t *testing.T) {
	u.kubectl(t, "create", "namespace", resolving)
	pod := sh("client", "while :; do e2e resolve kubernetes.default.svc.cluster.local. || echo FAILED; sleep 1; done")
	u.apply(t, resolving, pod+"  nodeName: "+u.Peers[1].Name+"\n")
	u.podIs(t, resolving, "client", "ready", ready)
}

// endResolving stops the pod of keepResolving, none of whose lookups may have failed.
func (u *upgrade) endResolving(t *testing.T) {
	if log := u.kubectl(t, "logs", "-n", resolving, "client"); strings.Contains(log, "FAILED") || strings.Count(log, "10.96.0.1\n") < 2 {
		t.Errorf("the pod has resolved:\n%s", log)
	}
	u.kubectl(t, "delete", "pod", "-n", resolving, "client", "--wait=false")
}

// withClaim gives each pod of a recorded StatefulSet a volume of its own.
func withClaim(manifest string) string {
	return strings.Replace(manifest, "volumeMounts: [", "volumeMounts: [{name: data, mountPath: /data}, ", 1) + `  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`
}

// steady is what identifies the containers that must run on.
func (u *upgrade) steady(t *testing.T) string {
	t.Helper()
	return identities(append(u.readyPods(t, soon, upgraded, "app=web", 3), u.readyPods(t, soon, upgraded, "app=db", 3)...))
}

// tryOneHost runs this version on one host, and then the release again. That is what an automatic rollback does to a version that has
// started, and has opened the data directory, but does not become healthy.
func (u *upgrade) tryOneHost(t *testing.T) {
	released := u.Peers[1].Binary
	u.restartAs(t, 1, tools.peer)
	u.unnoticed(t, 1)
	u.restartAs(t, 1, released)
	awaitStatus(t, u.Peers[1], "the release runs everywhere", versions(lastRelease[:7]))
}

func (u *upgrade) restartAs(t *testing.T, n int, binary string) {
	u.inUse[n].Lock()
	defer u.inUse[n].Unlock()
	must(t, u.Peers[n].Stop(t.Context()))
	u.Peers[n].Binary = binary
	u.back(t, u.Peers[n])
}

// unnoticed checks a cluster of which so many peers were replaced: each peer takes writes that all others show, by the commands of its own
// version; leaders place pods on all nodes; and nothing that ran before was touched.
func (u *upgrade) unnoticed(t *testing.T, replaced int) {
	for n, peer := range u.Peers {
		name := fmt.Sprintf("written-%d-%d", replaced, n)
		if out, err := peer.Command(t.Context(), "create", "configmap", name, "-n", upgraded, "--from-literal=by="+peer.Name); err != nil {
			t.Fatalf("%v %s", err, out)
		}
		for m, client := range u.clients {
			if object, err := client.CoreV1().ConfigMaps(upgraded).Get(t.Context(), name, metav1.GetOptions{}); err != nil ||
				object.Data["by"] != peer.Name {
				t.Errorf("%s shows %v of what %s confirmed, %v", u.Peers[m].Name, object, peer.Name, err)
			}
		}
		awaitStatus(t, peer, "has no problem", settledOn(9, 3))
		if out, err := peer.Command(t.Context(), "status", "-o", "json"); err != nil || !json.Valid([]byte(out)) {
			t.Errorf("its program says %v %s", err, out)
		}
		u.everyPodAnswers(t, peer)
	}
	name := fmt.Sprintf("placed-%d", replaced)
	u.apply(t, upgraded, web(name, 3, name))
	on := map[string]bool{}
	for _, pod := range u.readyPods(t, soon, upgraded, "app="+name, 3) {
		on[pod.Spec.NodeName] = true
		for _, peer := range u.Peers {
			wants(t, u.kubectl(t, "--server", peer.API, "-n", upgraded, "logs", pod.Name), "serving")
		}
	}
	if len(on) != 3 {
		t.Errorf("with %d peers replaced, pods are placed on %v only", replaced, on)
	}
	u.kubectl(t, "delete", "deployment", name, "-n", upgraded, "--wait=false")
	if after := u.steady(t); after != u.before {
		t.Errorf("containers before:\n%s\nafter:\n%s", u.before, after)
	}
	neverTwo(t, u.recording)
}

// everyPodAnswers asks a Service from a host until each of its pods, on hosts with peers of either version, has answered.
func (u *upgrade) everyPodAnswers(t *testing.T, from *lab.Peer) {
	t.Helper()
	answered, begun := map[string]bool{}, time.Now()
	polling.Until(t, often, soon, "every pod of the Service answers "+from.Name, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		body, err := from.Host.Fetch(ctx, "http://"+u.vip+"/")
		if err != nil {
			return err
		}
		answered[body] = true
		if len(answered) < 3 {
			return fmt.Errorf("%d of 3", len(answered))
		}
		return nil
	})
	t.Logf("every pod answers %s after %s", from.Name, time.Since(begun).Round(time.Millisecond))
}

// end lets the users end and asks them. A restarted pod finds what it had written before the upgrade.
func (u *upgrade) end(t *testing.T) {
	for _, user := range u.users {
		user.end(t, "through the upgrade")
		t.Logf("%d requests, the longest of which took %s", user.asked, user.longest.Round(time.Millisecond))
	}
	for _, w := range u.watchers {
		w.end(t, u.counters)
	}
	u.endResolving(t)
	u.awaitLogs(t, "logs --grep serving -n "+upgraded, "| serving") // of pods that the release started
	settings := settingValues(u.settings)
	// For 0.7: these two were never set, and it has other defaults.
	settings["keep-deleted"], settings["backup-retention"] = "24h", "within=48h,last=3,daily=7,weekly=4"
	for name, value := range settings {
		out, err := u.Peers[2].Command(t.Context(), "set", name)
		if got := settingValues(out)[name]; err != nil || got != value {
			t.Errorf("the setting %s was %q and is %q: %v", name, value, got, err)
		}
	}
	u.kubectl(t, "delete", "pod", "db-0", "-n", upgraded)
	u.readyPods(t, soon, upgraded, "app=db", 3)
	if kept := u.kubectl(t, "exec", "db-0", "-n", upgraded, "--", "cat", "/data/file"); kept != "precious\n" {
		t.Errorf("the volume of db-0 has %q", kept)
	}
	neverTwo(t, u.recording)
}

// settingValues reads the first two columns of the table that `peer set` prints.
func settingValues(table string) map[string]string {
	values := map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^([a-z][\w-]*)  +(\S+(?: \S+)*)  `).FindAllStringSubmatch(table, -1) {
		values[row[1]] = row[2]
	}
	return values
}

// restore re-creates the cluster from the release's backup, on a new host and without the others.
func (u *upgrade) restore(t *testing.T) {
	for _, peer := range u.Peers {
		if err := u.Cut(peer); err != nil {
			t.Fatal(err)
		}
	}
	fresh, err := u.AddPeer()
	if err != nil {
		t.Fatal(err)
	}
	fresh.Binary = tools.peer
	out, err := fresh.Command(t.Context(), "backup", "restore-cluster", u.backup, "--this-host", "--node-name", fresh.Name)
	if err != nil {
		t.Fatalf("%v %s", err, out)
	}
	wants(t, flat(out), upgraded+"/data-db-0 local - - left out", upgraded+"/data-db-2")
	if err := fresh.Boot(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := fresh.Command(t.Context(), "image", "import", tools.image); err != nil {
		t.Fatal(err)
	}
	if u.client, err = u.ClientOf(3); err != nil {
		t.Fatal(err)
	}
	after := u.objects(t, upgraded, "--server", fresh.API)
	for name, want := range u.contents {
		if after[name] != want {
			t.Errorf("%s was\n%s\nand is\n%s", name, want, after[name])
		}
	}
	u.readyPods(t, 2*soon, upgraded, "app=web", 3)
	u.answers(t, "the restored Service", fresh.Host, u.vip, "steady")
	if out, err = fresh.Command(t.Context(), "backup", "restore-volume", "--all", u.backup, "--yes"); err == nil {
		t.Error("the restore does not say that volumes are missing")
	}
	wants(t, out, "Missing:", "claim "+upgraded+"/data-db-0: ")
}

// counter is a ConfigMap that is written again and again, by one more each time.
type counter struct {
	namespace string
	object    *corev1.ConfigMap
	value     int
}

// count lets users write counters in several namespaces, and so shards, through all peers, and read each value through another one.
func (u *upgrade) count(t *testing.T) {
	for n := range 4 {
		c := &counter{namespace: fmt.Sprintf("counter-%d", n)}
		u.kubectl(t, "create", "namespace", c.namespace)
		var err error
		if c.object, err = u.client.CoreV1().ConfigMaps(c.namespace).Create(t.Context(), counted(0), metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		u.counters = append(u.counters, c)
		u.users = append(u.users, u.keepAsking(u.whole, "writing "+c.namespace, func(ctx context.Context) error {
			ctx = context.WithoutCancel(ctx) // what has begun may end
			err := u.through(n+c.value, func(peer int) error {
				next := counted(c.value + 1)
				next.ResourceVersion = c.object.ResourceVersion
				object, err := u.clients[peer].CoreV1().ConfigMaps(c.namespace).Update(ctx, next, metav1.UpdateOptions{})
				if err != nil {
					return err
				}
				c.object, c.value = object, c.value+1
				return nil
			})
			if err != nil {
				return err
			}
			return u.through(n+c.value, func(peer int) error {
				object, err := u.clients[peer].CoreV1().ConfigMaps(c.namespace).Get(ctx, "counter", metav1.GetOptions{})
				if err == nil && object.ResourceVersion != c.object.ResourceVersion {
					err = fmt.Errorf("it shows %s after %d was confirmed", object.Data["value"], c.value)
				}
				return err
			})
		}))
	}
}

func counted(value int) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "counter"}, Data: map[string]string{"value": strconv.Itoa(value)}}
}

// counterWatch follows all counters in one stream, and takes it up where it ended, through a peer of whichever version.
type counterWatch struct {
	*requester
	mu   sync.Mutex
	seen map[string]int // by namespace
}

func (u *upgrade) watchCounters(t *testing.T, n int) *counterWatch {
	only := metav1.ListOptions{FieldSelector: "metadata.name=counter"}
	list, err := u.clients[n].CoreV1().ConfigMaps(metav1.NamespaceAll).List(t.Context(), only)
	if err != nil {
		t.Fatal(err)
	}
	w := &counterWatch{seen: map[string]int{}}
	for _, object := range list.Items {
		w.seen[object.Namespace], _ = strconv.Atoi(object.Data["value"])
	}
	only.ResourceVersion = list.ResourceVersion
	var streams []kubernetes.Interface
	for peer := range u.Peers {
		streams = append(streams, u.clientWithin(t, peer, 0))
	}
	w.requester = u.keepAsking(u.whole, "the watch from "+u.Peers[n].Name, func(ctx context.Context) error {
		var events <-chan watch.Event
		err := u.through(n, func(peer int) error {
			stream, err := streams[peer].CoreV1().ConfigMaps(metav1.NamespaceAll).Watch(ctx, only)
			if err == nil {
				events = stream.ResultChan()
			}
			return err
		})
		if err != nil {
			return err
		}
		for event := range events {
			object, ok := event.Object.(*corev1.ConfigMap)
			if !ok {
				return fmt.Errorf("%s: %+v", event.Type, event.Object)
			}
			only.ResourceVersion = object.ResourceVersion
			if err := w.note(object); err != nil {
				return err
			}
		}
		return nil
	})
	return w
}

// note wants the next value of a counter, neither a later nor an earlier one.
func (w *counterWatch) note(object *corev1.ConfigMap) error {
	value, err := strconv.Atoi(object.Data["value"])
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	last := w.seen[object.Namespace]
	w.seen[object.Namespace] = value
	if value != last+1 {
		return fmt.Errorf("%s went from %d to %d", object.Namespace, last, value)
	}
	return nil
}

// end waits until the watch has shown what was written last.
func (w *counterWatch) end(t *testing.T, counters []*counter) {
	t.Helper()
	for _, c := range counters {
		polling.Until(t, often, soon, "the watch shows the last value of "+c.namespace, func(context.Context) error {
			w.mu.Lock()
			defer w.mu.Unlock()
			if w.seen[c.namespace] != c.value {
				return fmt.Errorf("it shows %d of %d", w.seen[c.namespace], c.value)
			}
			return nil
		})
	}
	w.requester.end(t, "the watch")
}
