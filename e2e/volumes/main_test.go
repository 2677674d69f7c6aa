package volumes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-helpers/storage/volume"

	"shoal/internal/testkit/polling"
	"shoal/peer/api"
	"shoal/peer/api/apitest"
	"shoal/peer/leader/controllers"
	"shoal/peer/node"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/volume/controller"
	"shoal/peer/wire/setting"
	"shoal/placement/replvol"
)

// The tests share one API server and store, with upstream's controllers and the volume controller. They run one after the other, because the
// controller places replicas on all registered peers.
var (
	cluster *apitest.Cluster
	admin   kubernetes.Interface
	book    *records.Records
	volumes *records.Volumes

	// watched are the controller's informers, and passes counts its passes.
	watched informers.SharedInformerFactory
	passes  atomic.Int64
	// programs is the directory into which the agents extract peer-volumes.
	programs string

	quiet = slog.New(slog.DiscardHandler)
)

func TestMain(m *testing.M) {
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func run(m *testing.M) (code int, err error) {
	if programs, err = os.MkdirTemp("", "shoal-volumes-"); err != nil {
		return 0, err
	}
	defer os.RemoveAll(programs)
	api.LogTo(quiet) // upstream's controllers log every conflict
	if cluster, err = apitest.Start(programs, nil); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()
	admin = kubernetes.NewForConfigOrDie(cluster.Server.Loopback())
	book = records.New(cluster.Host, time.Now)
	volumes = records.NewVolumes(book)

	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	local := controller.Class()
	local.Name = "local"
	local.Provisioner = node.Provisioner
	for _, class := range []*storagev1.StorageClass{local, controller.Class()} {
		if _, err := admin.StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
			return 0, err
		}
	}
	if err := setting.ReplaceAfter.Set(ctx, book, replaceAfter); err != nil {
		return 0, err
	}
	if err := setting.KeepDeleted.Set(ctx, book, 0); err != nil { // most tests follow a deletion to its end
		return 0, err
	}
	failed := make(chan error, 2)
	running.Go(func() { failed <- volumes.Run(ctx, quiet) })
	running.Go(func() { failed <- runControllers(ctx) })
	select {
	case err := <-failed:
		return 0, err
	case watched = <-controllerStarted:
		return m.Run(), nil
	}
}

const replaceAfter = time.Hour

var controllerStarted = make(chan informers.SharedInformerFactory, 1)

func runControllers(ctx context.Context) error {
	identity := cluster.Identity
	signer := *identity.CA // no test asks for a certificate, so any key pair serves
	signer.PublicKey = identity.ServiceAccountKey.Public()
	return controllers.Run(ctx, controllers.Config{
		API: cluster.Server, RootCA: identity.CAPEM(), ServiceAccountKey: identity.ServiceAccountKey,
		SigningCA: &signer, SigningKey: identity.ServiceAccountKey, Logger: quiet,
		Extra: func(shared informers.SharedInformerFactory, definitions cache.SharedIndexInformer) (func(context.Context), error) {
			c, err := controller.New(controller.Config{
				Client: admin, Dynamic: dynamic.NewForConfigOrDie(cluster.Server.Loopback()), Informers: shared, Definitions: definitions,
				Records: book, Volumes: volumes, Log: quiet, Apart: func(string, string) time.Duration { return 0 },
				Now: func() time.Time { passes.Add(1); return time.Now() },
			})
			return func(ctx context.Context) {
				controllerStarted <- shared
				c.Run(ctx, &record.FakeRecorder{})
			}, err
		},
	})
}

// world is one test's namespace and nodes.
type world struct {
	*testing.T
	namespace string
	// peers are the peer IDs by node name.
	peers map[string]string
}

var serial atomic.Int64

func unique(prefix string) string { return fmt.Sprint(prefix, "-", serial.Add(1)) }

// newWorld also checks every version of every record: a volume always has a replica in sync that no node is told to delete.
func newWorld(t *testing.T, nodes ...string) *world {
	w := &world{T: t, namespace: unique("test"), peers: map[string]string{}}
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: w.namespace}}
	apitest.Must(admin.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{}))(t)
	var violation atomic.Pointer[replvol.Record]
	stop := volumes.Listen(func(name string) {
		current := func(m replvol.Member) bool { return m.InSync && !m.Dropped }
		if r := volumes.Get(name); r != nil && !r.Deleted && !r.Unsure && !slices.ContainsFunc(r.Members, current) {
			violation.CompareAndSwap(nil, r)
		}
	})
	t.Cleanup(func() {
		stop()
		if r := violation.Load(); r != nil {
			t.Errorf("a volume has lost its last replica in sync: %+v", r)
		}
		for _, r := range volumes.All() {
			w.dropRecord(r.Name)
		}
		for name := range w.peers {
			w.remove(name)
		}
	})
	for _, name := range nodes {
		w.join(name, unique("peer"))
	}
	return w
}

// dropRecord removes a volume's record, and tells no node.
func (w *world) dropRecord(name string) {
	_, err := volumes.Change(context.WithoutCancel(w.Context()), name, func(r *replvol.Record) error {
		r.Delete()
		r.Members = nil
		return nil
	})
	if !errors.Is(err, records.ErrNoVolume) {
		w.must(err)
	}
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) wantError(err error, text string) {
	w.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		w.Fatalf("the error is %v, want one with %q", err, text)
	}
}

func (w *world) eventually(what string, check func() error) {
	w.Helper()
	polling.Until(w.T, 10*time.Millisecond, 2*polling.Timeout(), what, func(context.Context) error { return check() })
}

// join registers a peer, and creates its ready Node.
func (w *world) join(name, peerID string) {
	w.peers[name] = peerID
	w.must(book.Register(w.Context(), func(string) bool { return false }, pki.PeerRecord{PeerID: peerID, Name: name}))
	annotations := map[string]string{records.PeerAnnotation: peerID, replvol.OfferAnnotation: offer(1 << 40)}
	object := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
	apitest.Must(admin.CoreV1().Nodes().Create(w.Context(), object, metav1.CreateOptions{}))(w)
}

func offer(free int64) string {
	return replvol.Offer{Room: free, FileSystems: []string{"ext4"}}.String()
}

// remove does what `peer remove` does.
func (w *world) remove(name string) {
	ctx := context.WithoutCancel(w.Context())
	w.must(book.RemovePeer(ctx, w.peers[name], name))
	w.must(admin.CoreV1().Nodes().Delete(ctx, name, metav1.DeleteOptions{}))
	delete(w.peers, name)
}

func (w *world) annotateNode(name, key, value string) {
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, key, value)
	apitest.Must(admin.CoreV1().Nodes().Patch(w.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{}))(w)
}

// awaitInformers waits until the controller's informers have the present nodes, volumes and claims.
func (w *world) awaitInformers() {
	w.Helper()
	ctx, core, cached := w.Context(), admin.CoreV1(), watched.Core().V1()
	w.eventually("the informers are current", func() error {
		return errors.Join(
			isCached(apitest.Must(core.Nodes().List(ctx, metav1.ListOptions{}))(w), cached.Nodes().Informer()),
			isCached(apitest.Must(core.PersistentVolumes().List(ctx, metav1.ListOptions{}))(w), cached.PersistentVolumes().Informer()),
			isCached(apitest.Must(core.PersistentVolumeClaims("").List(ctx, metav1.ListOptions{}))(w), cached.PersistentVolumeClaims().Informer()))
	})
}

func isCached(list runtime.Object, informer cache.SharedIndexInformer) error {
	if len(informer.GetStore().ListKeys()) != meta.LenList(list) {
		return errors.New("the numbers of objects differ")
	}
	return meta.EachListItem(list, func(item runtime.Object) error {
		cached, found, err := informer.GetStore().Get(item)
		if stored := item.(metav1.Object); !found || cached.(metav1.Object).GetResourceVersion() != stored.GetResourceVersion() {
			return fmt.Errorf("%s is outdated", stored.GetName())
		}
		return err
	})
}

// settle returns when the controller has made several whole passes over the present state. What it has not done by then, it leaves undone.
func (w *world) settle() {
	w.Helper()
	w.awaitInformers()
	goal := passes.Load() + 4
	w.eventually("the controller makes its passes", func() error {
		if passes.Load() >= goal {
			return nil
		}
		for name := range w.peers {
			w.annotateNode(name, "wake", unique("wake"))
			break
		}
		return errors.New("not yet")
	})
}

// newClaim returns a claim whose first pod the scheduler has placed on a node.
func newClaim(class, selectedNode string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Name: unique("data"), Labels: map[string]string{"app": "db"}, Annotations: map[string]string{volume.AnnSelectedNode: selectedNode},
		},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &class, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("16Mi")}},
		},
	}
}

func (w *world) create(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	return apitest.Must(admin.CoreV1().PersistentVolumeClaims(w.namespace).Create(w.Context(), claim, metav1.CreateOptions{}))(w)
}

func (w *world) claim(name string) *corev1.PersistentVolumeClaim {
	w.Helper()
	return apitest.Must(admin.CoreV1().PersistentVolumeClaims(w.namespace).Get(w.Context(), name, metav1.GetOptions{}))(w)
}

func (w *world) volume(name string) *corev1.PersistentVolume {
	w.Helper()
	return apitest.Must(admin.CoreV1().PersistentVolumes().Get(w.Context(), name, metav1.GetOptions{}))(w)
}

func (w *world) awaitBound(name string) (claim *corev1.PersistentVolumeClaim) {
	w.Helper()
	w.eventually("the claim is bound", func() error {
		if claim = w.claim(name); claim.Status.Phase != corev1.ClaimBound {
			return fmt.Errorf("%+v", claim)
		}
		return nil
	})
	return claim
}

// replicated is a claim with a replicated volume.
type replicated struct {
	*world
	name, handle string
}

// provision has the controller provision a claim, once it knows the nodes.
func (w *world) provision(claim *corev1.PersistentVolumeClaim) replicated {
	w.Helper()
	w.awaitInformers()
	claim = w.awaitBound(w.create(claim).Name)
	return replicated{w, claim.Name, claim.Spec.VolumeName}
}

func (v replicated) record() *replvol.Record {
	v.Helper()
	return apitest.Must(volumes.Read(v.Context(), v.handle))(v)
}

func (v replicated) change(alter func(*replvol.Record)) {
	v.Helper()
	apitest.Must(volumes.Change(v.Context(), v.handle, func(r *replvol.Record) error { alter(r); return nil }))(v)
}

func (v replicated) deleteClaim() {
	v.must(admin.CoreV1().PersistentVolumeClaims(v.namespace).Delete(v.Context(), v.name, metav1.DeleteOptions{}))
}

// state describes the record: the states of the volume and of its replicas by node, as in "unsure a:sync b:failed".
func (v replicated) state() string {
	r, err := volumes.Read(v.Context(), v.handle)
	if errors.Is(err, records.ErrNoVolume) {
		return "gone"
	}
	v.must(err)
	var words []string
	for _, m := range r.Members {
		words = append(words, m.Node+":"+flags(map[string]bool{
			"sync": m.InSync, "dropped": m.Dropped, "failed": m.Failed != "", "behind": !m.InSync && m.Usable(),
		}))
	}
	slices.Sort(words)
	return strings.TrimSpace(flags(map[string]bool{"deleted": r.Deleted, "unsure": r.Unsure}) + " " + strings.Join(words, " "))
}

func flags(all map[string]bool) string {
	var set []string
	for name, isSet := range all {
		if isSet {
			set = append(set, name)
		}
	}
	slices.Sort(set)
	return strings.Join(set, ",")
}

func (v replicated) await(want string) {
	v.Helper()
	v.eventually("the volume is "+want, func() error {
		if got := v.state(); got != want {
			return errors.New(got)
		}
		return nil
	})
}

// stays waits for a state, and checks that the controller leaves it alone.
func (v replicated) stays(want string) {
	v.Helper()
	v.await(want)
	v.settle()
	if got := v.state(); got != want {
		v.Fatalf("the volume is %s, want %s", got, want)
	}
}

// awaitCondition waits for a condition of the claim whose reason or message has a text.
func (v replicated) awaitCondition(kind corev1.PersistentVolumeClaimConditionType, text string) {
	v.Helper()
	v.eventually("the claim reports "+text, func() error {
		conditions := v.claim(v.name).Status.Conditions
		for _, c := range conditions {
			if c.Type == kind && strings.Contains(c.Reason+" "+c.Message, text) {
				return nil
			}
		}
		return fmt.Errorf("%+v", conditions)
	})
}
