// Package agent manages the replicated volumes on one node. It sends the desired state from the volume records to the peer-volumes process, writes
// that process's status and requests to raft, opens its connections to other nodes, and attaches volumes for pods. For the volumes whose primary
// is on this node it also takes and checks backups, measures usage and monitors the passphrase Secret.
//
//	records ──▶ Want (pure) ──▶ peer-volumes ──▶ status ──▶ Amend (pure) ──▶ records
//	driver ───▶ Attach ───────▶    │ ├──▶ Ask ──▶ raft
//	                               │ └──▶ Dial ─▶ transport ─▶ the other peer ─▶ its peer-volumes
//
// Package controller, on the leader of the meta shard, provisions volumes and places their replicas.
package agent

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"

	"shoal/consensus"
	"shoal/internal/detached"
	"shoal/internal/diskspace"
	"shoal/internal/hang"
	"shoal/internal/rules/exits"
	"shoal/mesh/membership"
	"shoal/peer/backup/scheduler"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/volume/agent/situation"
	"shoal/placement"
	"shoal/placement/replvol"
	"shoal/runtime/containerd/embedded"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/driver"
)

// Config holds the dependencies of a [Host].
type Config struct {
	control.Place
	PeerID, Node string
	// Programs is the directory for the peer's embedded binaries.
	Programs string
	// Cgroup is where peer-volumes runs.
	Cgroup detached.Cgroup

	Store   *consensus.Host
	Volumes *records.Volumes
	Members *membership.Membership
	Link    *transport.Link
	// Space guards the free space of the disk that holds the replicas.
	Space *diskspace.Guard
	// Now is the cluster's clock.
	Now func() time.Time
	Log *slog.Logger
}

// API holds the dependencies that exist only once the peer's API server runs.
type API struct {
	Events record.EventRecorder
	// Backups provides the cluster's backup settings and opens the backup target.
	Backups *scheduler.Scheduler
	// Changed is called when the Node object needs an update from [Host.Describe]. Grown is called when an attached volume has
	// grown, so that the sizes of pods' volumes are compared with their claims.
	Changed, Grown func()
}

// Host reconciles this node's replicas with the volume records.
type Host struct {
	Config
	// Client is set as soon as the API server exists, before Run.
	Client kubernetes.Interface

	driver       *driver.Driver
	binary       driver.Program
	queue        workqueue.TypedRateLimitingInterface[string] // names of volumes to reconcile
	backupsDue   chan struct{}
	straysDue    chan struct{}
	backingUp    sync.Mutex    // held for the backup of a group
	serverNeeded chan struct{} // signals that the volume server must be started
	hung         sync.Map      // see noteHung

	mu       sync.Mutex
	api      API
	server   *control.Conn // nil until a volume server has sent its hello
	noServer bool          // no volume server is running
	local    map[string]*local
	changed  chan struct{} // closed and replaced whenever a status or record changes
	// offered and shuttingDown are for the node's offer.
	offered      []replvol.Stray
	shuttingDown bool
	// ioQueries holds the pending queries by serial number.
	ioQueries   map[uint64]*ioQuery
	lastIOQuery uint64

	watchdog  hang.Watchdog
	responded chan struct{} // nil unless a ping is pending
}

// local is this node's in-memory state of one volume.
type local struct {
	status    control.Status
	sent      *control.Want // the last desired state sent to the current volume server
	attaching int
	synced    bool          // the file system of the clone's source was synced
	retried   bool          // a failure recorded before this peer process started has had its one retry
	setAside  uint32        // the superseded replica that was moved to keptDir
	toEvict   []control.Pod // pods that lost the volume and must be deleted
	released  int64         // the revision of the record in which this host last proposed to release the volume
}

// Open returns the node's Host. It removes volume devices that no running volume server serves; their pods restart, as after a
// power loss. It also removes interrupted imports.
func Open(ctx context.Context, c Config) *Host {
	h := &Host{
		Config: c, serverNeeded: make(chan struct{}, 1), backupsDue: make(chan struct{}, 1), local: map[string]*local{}, changed: make(chan struct{}),
		straysDue: make(chan struct{}, 1), api: API{Changed: func() {}}, ioQueries: map[uint64]*ioQuery{},
	}
	h.binary = func() (string, error) { return embedded.Find(embedded.Volumes, c.Programs) }
	h.driver = &driver.Driver{Host: h, Node: c.Node, StateDir: c.StateDir, Program: h.binary}
	h.sweep(ctx)
	h.removeImports()
	return h
}

// Driver returns the Node service of the CSI driver.
func (h *Host) Driver() rpc.NodeServer { return h.driver }

// Freezes reports whether a pod is frozen because of one of its volumes.
func (h *Host) Freezes(uid types.UID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.local {
		if !l.status.Running && slices.ContainsFunc(l.status.Pods, func(p control.Pod) bool { return p.UID == string(uid) }) {
			return true
		}
	}
	return false
}

// workers is how many volumes' records are written at once.
const workers = 4

// Run manages the node's volumes until ctx is done. The volume server keeps running afterwards.
func (h *Host) Run(ctx context.Context, api API) error {
	listener, err := h.Link.Listen(Service)
	if err != nil {
		return err
	}
	h.mu.Lock()
	h.api = api
	h.queue = workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](100*time.Millisecond, 5*time.Second))
	h.mu.Unlock()
	group, ctx := errgroup.WithContext(ctx)
	defer context.AfterFunc(ctx, h.queue.ShutDown)()
	defer h.Volumes.Listen(h.recordChanged)()
	h.recordChanged("")
	group.Go(func() error { h.superviseServer(ctx); return nil })
	group.Go(func() error { h.killIfHung(ctx); return nil })
	group.Go(func() error { h.followRollbacks(ctx); return nil })
	group.Go(func() error { h.runBackups(ctx); return nil })
	group.Go(func() error { h.monitorChains(ctx); return nil })
	group.Go(func() error { h.monitorVolumes(ctx); return nil })
	group.Go(func() error { h.adoptStrays(ctx); return nil })
	group.Go(func() error { h.acceptConnections(ctx, listener); return nil })
	group.Go(func() error {
		for range h.Members.Subscribe(ctx) { // liveness decides which node repairs a volume
			h.lookForStrays()
			h.mu.Lock()
			for name := range h.local {
				h.sync(name)
			}
			if len(h.local) > 0 {
				h.api.Changed() // a replica here may have become the last one
			}
			h.mu.Unlock()
		}
		return nil
	})
	for range workers {
		group.Go(func() error { h.work(ctx); return nil })
	}
	return group.Wait()
}

// recordChanged handles a change of a volume's record. An empty name means that any record may have changed.
func (h *Host) recordChanged(name string) {
	if r := h.Volumes.Get(name); r == nil || r.Stranded(h.alive) {
		h.lookForStrays()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if name == "" {
		h.syncAll()
	} else if r := h.Volumes.Get(name); h.local[name] != nil || r != nil && (r.Unsure || r.On(h.PeerID) != nil) {
		h.sync(name)
	} else {
		return
	}
	h.api.Changed()
}

func (h *Host) syncAll() {
	for _, r := range h.Volumes.All() {
		if r.Unsure || r.On(h.PeerID) != nil {
			h.entry(r.Name)
		}
	}
	for name := range h.local {
		h.sync(name)
	}
	h.endIfIdle()
}

func (h *Host) entry(name string) *local {
	if h.local[name] == nil {
		h.local[name] = &local{}
	}
	return h.local[name]
}

// sync wakes the waiters in until, and sends the volume server the desired state of the named volume and of the clones that may be
// waiting for it as their source. The caller holds h.mu.
func (h *Host) sync(name string) {
	close(h.changed)
	h.changed = make(chan struct{})
	if !h.Volumes.Known() || h.queue == nil {
		return
	}
	h.syncOne(name)
	for other, l := range h.local {
		if l.synced && other != name {
			h.syncOne(other)
		}
	}
}

func (h *Host) syncOne(name string) {
	l, r := h.entry(name), h.Volumes.Get(name)
	h.queue.Add(name)
	want, ok := h.situation(l, r).Want()
	if ok && h.server == nil {
		select {
		case h.serverNeeded <- struct{}{}:
		default: // a start is already requested
		}
	}
	if ok && h.server != nil && !reflect.DeepEqual(l.sent, &want) && h.send(control.Order{Volume: name, Want: &want}) == nil {
		l.sent = &want
	}
}

func (h *Host) situation(l *local, r *replvol.Record) situation.Situation {
	s := situation.Situation{Host: h.PeerID, Record: r, Status: l.status, Attaching: l.attaching > 0, Alive: h.alive}
	if r != nil && r.On(h.PeerID) != nil {
		s.Keeping = r.On(h.PeerID).Keep && l.setAside != r.On(h.PeerID).ID
	}
	if r != nil && r.Source != "" && l.synced {
		source := h.Volumes.Get(r.Source)
		s.SourceHere = source != nil && h.local[r.Source] != nil && h.local[r.Source].status.Open && situation.Holds(source, h.PeerID, h.alive)
	}
	return s
}

func (h *Host) alive(m *replvol.Member) bool { return m.Host == h.PeerID || h.Members.IsAlive(m.Host) }

func (h *Host) work(ctx context.Context) {
	for {
		name, shutdown := h.queue.Get()
		if shutdown {
			return
		}
		if err := h.reconcile(ctx, name); err != nil && ctx.Err() == nil {
			h.Log.Info("cannot record the status of a volume replica, retrying", "volume", name, "error", err)
			h.queue.AddRateLimited(name)
		} else {
			h.queue.Forget(name)
		}
		h.queue.Done(name)
	}
}

// timeout bounds one request to raft or to the API.
const timeout = 5 * time.Second

// reconcile does the work on a volume that may block: it syncs a clone's source, deletes evicted pods and updates the record.
func (h *Host) reconcile(ctx context.Context, name string) error {
	r := h.Volumes.Get(name)
	if r != nil && r.Source != "" {
		h.prepareSource(ctx, r)
	}
	if r != nil && r.Backup.IsDue() {
		select {
		case h.backupsDue <- struct{}{}:
		default: // a signal is pending, and runBackups checks all volumes
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := h.evict(ctx, name); err != nil {
		return err
	}
	var err error
	switch {
	case r != nil && r.Unsure:
		err = h.reportUnsure(ctx, name)
	case r != nil && r.On(h.PeerID) != nil:
		err = errors.Join(h.setAside(r), h.recordStatus(ctx, name))
	default:
		h.forget(name)
	}
	if errors.Is(err, records.ErrNoVolume) {
		return nil
	}
	return err
}

func (h *Host) recordStatus(ctx context.Context, name string) error {
	amended := false // the status may become known right after the record was read, and the retry must not count as done then
	_, err := h.Volumes.Change(ctx, name, func(r *replvol.Record) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		l := h.entry(name)
		amended = h.server != nil || h.noServer
		if amended {
			used := r.UsedBy != 0
			h.situation(l, r).Amend(!l.retried, h.Now())
			if used && r.UsedBy == 0 {
				l.released = r.Revision
			}
		}
		return nil
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil && amended {
		h.entry(name).retried = true
	}
	return err
}

// forget drops the local state of a volume whose record has no replica on this node, once nothing here uses the volume.
func (h *Host) forget(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l, r := h.local[name], h.Volumes.Get(name)
	if l != nil && !l.status.Open && l.attaching == 0 && len(l.toEvict) == 0 && (r == nil || r.On(h.PeerID) == nil) {
		delete(h.local, name)
		h.endIfIdle()
	}
}

// prepareSource syncs the file system of a clone's source, so that the clone includes the pods' buffered writes.
func (h *Host) prepareSource(ctx context.Context, r *replvol.Record) {
	h.mu.Lock()
	l, own := h.entry(r.Name), r.On(h.PeerID)
	due := !l.synced && own != nil && own.InSync
	h.mu.Unlock()
	if !due {
		return
	}
	h.syncFiles(ctx, r.Source)
	h.mu.Lock()
	defer h.mu.Unlock()
	l.synced = true
	h.sync(r.Name)
}

// syncTimeout limits the sync of a volume's file system.
const syncTimeout = time.Minute

func (h *Host) syncFiles(ctx context.Context, volume string) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	if err := driver.Sync(ctx, h.binary, h.StateDir, volume); err != nil {
		h.Log.Warn("cannot sync a volume before copying it: the copy lacks unsynced writes", "volume", volume, "error", err)
	}
}

// evict deletes the pods that have lost a volume. Their mounts are dead, so they cannot restart; their controllers create replacements.
func (h *Host) evict(ctx context.Context, name string) error {
	h.mu.Lock()
	l := h.entry(name)
	toEvict := l.toEvict
	l.toEvict = nil
	h.mu.Unlock()
	for i, p := range toEvict {
		pods := h.Client.CoreV1().Pods(p.Namespace)
		pod, err := pods.Get(ctx, p.Name, metav1.GetOptions{})
		if err == nil && string(pod.UID) == p.UID && pod.DeletionTimestamp == nil {
			h.api.Events.Eventf(pod, corev1.EventTypeWarning, "VolumeLost", "The pod has lost the replicated volume %s, and is deleted", name)
			if exits.Protected(pod) { // without the condition, the deletion would count as a user's, and run the pod again
				lost := placement.Disrupted("VolumeLost", "The pod has lost a replicated volume", time.Now())
				patch, _ := json.Marshal(map[string]any{"status": map[string]any{"conditions": []any{lost}}}) // API types always encode
				_, err = pods.Patch(ctx, p.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
			}
			// Its processes are already killed. If this node cannot confirm that, as with a hung disk, the successor waits out the grace period.
			soon := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(p.UID), GracePeriodSeconds: new(int64(1))}
			if err == nil {
				err = pods.Delete(ctx, p.Name, soon)
			}
		}
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			h.mu.Lock()
			defer h.mu.Unlock()
			l.toEvict = append(l.toEvict, toEvict[i:]...)
			return err
		}
	}
	return nil
}
