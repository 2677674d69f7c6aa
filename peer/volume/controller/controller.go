// Package controller runs on the meta leader and does for replicated volumes what a CSI controller and its sidecars do: it provisions, expands,
// snapshots and deletes volumes, maintains their replica count, and reports their health in the claims. It touches no disk. It writes volume
// records, which the nodes follow. The scheduler decides where a pod runs; the controller adds replicas on the pod's bound or nominated node.
//
// A single loop reconciles all volumes whenever a relevant object changes, so decisions cannot race for a node's capacity. The loop is idle in a
// cluster without replicated volumes.
package controller

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-helpers/storage/volume"

	"shoal/internal/background"
	"shoal/peer/state/records"
	"shoal/peer/volume/reclaim"
	"shoal/placement/replvol"
)

// Config is what a keeper needs.
type Config struct {
	Client  kubernetes.Interface
	Dynamic dynamic.Interface
	// Informers are shared with other controllers, and started by their owner. Definitions tell which custom resources there are.
	Informers   informers.SharedInformerFactory
	Definitions cache.SharedIndexInformer
	Records     *records.Records
	Volumes     *records.Volumes
	// Apart is the round trip between two peers, by ID; 0 unless they are far apart. Call DistanceChanged when it may have changed.
	Apart func(a, b string) time.Duration
	// Now is the cluster's clock.
	Now func() time.Time
	Log *slog.Logger
}

// Controller keeps the replicated volumes of a cluster.
type Controller struct {
	Config
	claims     corelisters.PersistentVolumeClaimLister
	volumes    corelisters.PersistentVolumeLister
	nodes      corelisters.NodeLister
	pods       corelisters.PodLister
	classes    storagelisters.StorageClassLister
	attributes storagelisters.VolumeAttributesClassLister
	synced     []cache.InformerSynced

	woken chan struct{}
	busy  atomic.Bool // there are volumes, or claims that want one

	// The loop's.
	events   record.EventRecorder
	contents *snapshotContents
	promised []promise
	said     map[string]string // the last warning about each object
	keeping  bool              // the last pass kept a released volume
	// rejectedAt is since when each claim's selected node has been unable to take its volume.
	rejectedAt map[rejection]time.Time
}

// New listens to the informers, which must not be started yet.
func New(c Config) (*Controller, error) {
	core, storage := c.Informers.Core().V1(), c.Informers.Storage().V1()
	k := &Controller{
		Config: c, claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(), nodes: core.Nodes().Lister(),
		pods: core.Pods().Lister(), classes: storage.StorageClasses().Lister(), attributes: storage.VolumeAttributesClasses().Lister(),
		woken: make(chan struct{}, 1), said: map[string]string{},
	}
	handler := cache.ResourceEventHandlerFuncs{
		AddFunc: k.notice, DeleteFunc: k.notice, UpdateFunc: func(before, now any) {
			if old, is := before.(*corev1.Pod); !is || waits(old) != waits(now.(*corev1.Pod)) || over(old) != over(now.(*corev1.Pod)) ||
				old.Spec.NodeName != now.(*corev1.Pod).Spec.NodeName || old.Status.NominatedNodeName != now.(*corev1.Pod).Status.NominatedNodeName {
				k.notice(now)
			}
		},
	}
	for _, informer := range []cache.SharedIndexInformer{
		core.PersistentVolumeClaims().Informer(), core.PersistentVolumes().Informer(), core.Nodes().Informer(), core.Pods().Informer(),
		storage.StorageClasses().Informer(), storage.VolumeAttributesClasses().Informer(), c.Definitions,
	} {
		if _, err := informer.AddEventHandler(handler); err != nil {
			return nil, err
		}
		k.synced = append(k.synced, informer.HasSynced)
	}
	return k, nil
}

// notice wakes the loop if an object may concern it.
func (k *Controller) notice(object any) {
	concerns := k.busy.Load()
	switch o := object.(type) {
	case *corev1.PersistentVolumeClaim:
		concerns = o.Annotations[volume.AnnStorageProvisioner] == replvol.Driver || k.Volumes.Get(o.Spec.VolumeName) != nil
	case *corev1.PersistentVolume:
		concerns = isOurs(o) || reclaim.Held(o)
	case *corev1.Pod:
		concerns = concerns && len(claimsOf(o)) > 0
	case *storagev1.VolumeAttributesClass:
		concerns = concerns && o.DriverName == replvol.Driver
	}
	if concerns {
		k.wake()
	}
}

// DistanceChanged has the volumes looked at again.
func (k *Controller) DistanceChanged() {
	if k.busy.Load() {
		k.wake()
	}
}

func (k *Controller) wake() {
	select {
	case k.woken <- struct{}{}:
	default:
	}
}

func isOurs(pv *corev1.PersistentVolume) bool {
	return pv.Spec.CSI != nil && pv.Spec.CSI.Driver == replvol.Driver
}

const (
	// lookAgain is how soon a volume that waits for something is looked at without a reason.
	lookAgain = 2 * time.Second
	// keptInterval is how often released volumes are checked while they are kept.
	keptInterval = 15 * time.Second
	// passLimit bounds one look at all.
	passLimit = time.Minute
)

// Run keeps the volumes until ctx ends.
func (k *Controller) Run(ctx context.Context, events record.EventRecorder) {
	k.events = events
	defer k.Volumes.Listen(func(string) { k.wake() })()
	defer func() { k.contents.stop() }()
	ctx, following := background.New(ctx)
	defer following.Stop()
	following.Go(func() { k.Records.FollowLeaving(ctx, func() { k.notice(nil) }) })
	following.Go(func() { k.Records.FollowBackups(ctx, func() { k.notice(nil) }) })
	if !cache.WaitForCacheSync(ctx.Done(), k.synced...) {
		return
	}
	for k.wake(); ; {
		var again <-chan time.Time
		if begun := time.Now(); k.Volumes.Known() {
			waiting, err := k.pass(ctx)
			if err != nil && ctx.Err() == nil && !apierrors.IsConflict(err) {
				k.Log.Info("reconciling replicated volumes failed, retrying", "error", err)
			}
			if waiting || err != nil {
				again = time.After(lookAgain)
			} else if k.keeping {
				again = time.After(keptInterval)
			}
			time.Sleep(min(time.Since(begun)/4, time.Second)) // with many volumes, changes are taken together
		}
		select {
		case <-ctx.Done():
			return
		case <-k.woken:
		case <-again:
		}
	}
}

// pass is one look at all volumes.
type pass struct {
	*Controller
	now      time.Time
	hosts    []replvol.Host
	nodeOf   map[string]*corev1.Node // by the ID of its peer
	members  map[string]bool         // the peers of the cluster
	byHandle map[string]*corev1.PersistentVolume
	users    map[string][]*corev1.Pod // by namespace, as far as they were asked for
	warned   map[string]string
	rejected map[rejection]time.Time
	waiting  bool
}

func (k *Controller) pass(ctx context.Context) (waiting bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, passLimit)
	defer cancel()
	k.keeping = false
	p := &pass{Controller: k, now: k.Now(), byHandle: map[string]*corev1.PersistentVolume{}, users: map[string][]*corev1.Pod{}, warned: map[string]string{}}
	volumes, _ := k.volumes.List(labels.Everything()) // listers do not fail
	for _, pv := range volumes {
		if isOurs(pv) {
			p.byHandle[pv.Spec.CSI.VolumeHandle] = pv
		}
	}
	failed := []error{p.freeOrphans(ctx, volumes), p.trimKept(ctx, volumes)}
	var wanting []*corev1.PersistentVolumeClaim
	claims, _ := k.claims.List(labels.Everything())
	for _, claim := range claims {
		if claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil && claim.Annotations[volume.AnnStorageProvisioner] == replvol.Driver {
			wanting = append(wanting, claim)
		}
	}
	if k.busy.Store(len(wanting)+len(p.byHandle)+len(k.Volumes.All()) > 0 || k.hasSnapshots()); !k.busy.Load() {
		return false, errors.Join(failed...)
	}
	if err := p.findHosts(ctx); err != nil {
		return true, err
	}
	for _, claim := range wanting {
		failed = append(failed, p.provision(ctx, claim))
	}
	failed = append(failed, p.keepSnapshots(ctx), p.keepCopies(ctx))
	for _, pv := range p.byHandle {
		failed = append(failed, p.keepVolume(ctx, pv))
	}
	k.said, k.rejectedAt = p.warned, p.rejected
	return p.waiting, errors.Join(failed...)
}

// warn says what is wrong with a claim, unless that was said last. It is looked at again.
func (p *pass) warn(claim *corev1.PersistentVolumeClaim, reason, message string) {
	key := string(claim.UID) + reason
	if p.waiting, p.warned[key] = true, message; p.said[key] != message {
		p.events.Event(claim, corev1.EventTypeWarning, reason, message)
	}
}
