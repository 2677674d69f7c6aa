// Package space is the one owner of a node's disk space. As a disk fills, the owner acts in this order, at the marks of package diskspace:
//
//  1. It removes what can be fetched again.
//  2. It warns.
//  3. It refuses new writes. By then package growth has paused the pods whose claim or host path fills the disk.
//  4. It removes the other unused images, and then trims archived logs and history by what is missing.
//  5. It reports disk pressure, and asks for the deletion of kept volumes if that ends the pressure or a pause.
//  6. It lets the node evict pods.
//
// The package does no I/O of its own, and takes the time from its Config. So a test runs it against a model of a disk for years.
package space

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/bytesize"
	"shoal/internal/diskspace"
)

// The reasons of the owner's events.
const (
	ReasonLow            = "DiskSpaceLow"
	ReasonImagesRemoved  = "UnusedImagesRemoved"
	ReasonKeptRemoved    = "KeptImagesRemoved"
	ReasonRegistry       = "RegistryCollectedEarly"
	ReasonLogsTrimmed    = "LogsTrimmed"
	ReasonHistoryTrimmed = "HistoryTrimmed"
)

const (
	// clusterTimeout bounds a step that reads the cluster's objects, so that a shard without quorum does not hold up the later steps.
	clusterTimeout = 10 * time.Second
	// refusalPause is how long writes are refused without another collection, after one has not freed enough. registryPause is the time between
	// two collections of the registry that no write has asked for.
	refusalPause  = 5 * time.Second
	registryPause = 10 * time.Minute
	// keptVolumeWait is how long evictions wait for the deletion of kept volumes, which needs a quorum.
	keptVolumeWait = time.Minute
	// budgetEventPause is the time between two events about data that exceeds its budget.
	budgetEventPause = time.Hour
)

// Disk is a file system that the node monitors.
type Disk struct {
	Path string
	diskspace.Usage
	Marks diskspace.Marks
	// FewInodes is set below the eviction threshold for inodes, and MissingInodes is by how many.
	FewInodes     bool
	MissingInodes int64
	// The disk has the data directory, the images, the log archive.
	Data, Images, Logs bool
}

// Trimmer is data that loses its oldest part first.
type Trimmer interface {
	// Shrink deletes at least so many bytes if it can, and returns how many it has deleted.
	Shrink(bytes int64) int64
}

// Registry is this host's part of the cluster's registry.
type Registry interface {
	// CollectNow runs the garbage collection without its usual delays. It returns how many images it has deleted, and how many bytes on this host.
	CollectNow(ctx context.Context) (images int, bytes int64, err error)
}

// Stores hold the data that the owner may delete. Only Images is required.
type Stores struct {
	Images        Images
	Registry      Registry
	Logs, History Trimmer
	// KeptVolumes lists those on the data directory's disk, oldest first.
	KeptVolumes func(ctx context.Context) []KeptVolume
}

// Config of an Owner.
type Config struct {
	// Disks measures now. It must be cheap, because each large write calls it repeatedly.
	Disks      func() ([]Disk, error)
	Thresholds diskspace.ImageThresholds
	// Paused returns the namespaces of the pods that wait until the data directory's disk has its mark Resume free; optional.
	Paused func() []string
	// Event records an event about the node.
	Event func(eventType, reason, message string)
	Now   func() time.Time
	Log   *slog.Logger
}

// Owner is safe for concurrent use.
type Owner struct {
	cfg      Config
	pressure atomic.Bool
	inodes   atomic.Bool              // see FewInodes
	cached   atomic.Int64             // bytes of unused, pulled images at the last listing
	needed   atomic.Pointer[[]string] // see NeededVolumes

	// mu is held while anything is deleted, so that concurrent writers do not each free space for the same shortage.
	mu          sync.Mutex
	stores      Stores
	images      map[string]*imageState // by ID
	low         map[uint64]bool        // by device: the disk was below its Alert mark in the last round
	refused     refusal
	registryRun time.Time
	neededSince time.Time

	budgetMu   sync.Mutex
	overBudget map[string]*excess // by reason
}

// refusal is the last write for which a collection did not free enough.
type refusal struct {
	at     time.Time
	device uint64
	bytes  int64
}

// excess is what was deleted since the last event.
type excess struct {
	bytes    int64
	reported time.Time
}

// New creates an owner, which acts only when it is called.
func New(cfg Config, stores Stores) *Owner {
	return &Owner{cfg: cfg, stores: stores, low: map[uint64]bool{}, overBudget: map[string]*excess{}}
}

// Attach adds the stores that open after the node.
func (o *Owner) Attach(registry Registry, history Trimmer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.stores.Registry = registry
	o.stores.History = history
}

// Pressure reports whether the last round has left a disk below its eviction threshold.
func (o *Owner) Pressure() bool { return o.pressure.Load() }

// FewInodes reports whether the latest pressure was for lack of inodes, and not of space.
func (o *Owner) FewInodes() bool { return o.inodes.Load() }

// Round takes the steps that the disks need now, and reports whether the node must evict a pod. Calls must not overlap.
func (o *Owner) Round(ctx context.Context) (evict bool, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	disks, err := o.cfg.Disks()
	if err != nil {
		return false, err
	}
	var pressure, urgent bool
	var needed []string
	for _, disk := range disks {
		p := o.newPass(disk)
		p.tend(ctx)
		needed = append(needed, p.neededVolumes(ctx)...)
		if p.pressed() {
			pressure = true
			o.inodes.Store(p.free() >= p.Marks.Evict)
			urgent = urgent || p.free() < p.Marks.Evict/2
		}
	}
	now := o.cfg.Now()
	if len(o.NeededVolumes()) == 0 {
		o.neededSince = now
	}
	o.needed.Store(&needed)
	o.pressure.Store(pressure)
	waits := !urgent && len(needed) > 0 && now.Sub(o.neededSince) < keptVolumeWait
	return pressure && !waits, nil
}

// Reserves implements diskspace.Owner.
func (o *Owner) Reserves() diskspace.Reserves {
	disks, _ := o.cfg.Disks() // a writer then leaves the reserve of an unmonitored disk
	reserves := diskspace.Reserves{}
	for _, disk := range disks {
		reserves[disk.Device] = disk.Marks.Refuse
	}
	return reserves
}

// Cached implements diskspace.Owner.
func (o *Owner) Cached(device uint64) int64 {
	if disk, err := o.disk(device); err != nil || !disk.Images || o.cfg.Thresholds.Disabled() {
		return 0
	}
	return o.cached.Load()
}

func (o *Owner) disk(device uint64) (Disk, error) {
	disks, err := o.cfg.Disks()
	if err != nil {
		return Disk{}, err
	}
	for _, disk := range disks {
		if disk.Device == device {
			return disk, nil
		}
	}
	return Disk{}, fmt.Errorf("the node has no disk with the device number %d", device)
}

// Reserve implements diskspace.Owner.
func (o *Owner) Reserve(ctx context.Context, device uint64, bytes int64) error {
	disk, err := o.disk(device)
	if err != nil || disk.Admit(bytes, disk.Marks.Refuse) == nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if disk, err = o.disk(device); err != nil { // another writer may have freed space meanwhile
		return err
	}
	p := o.newPass(disk)
	last := o.refused
	hopeless := bytes > p.Size-p.Marks.Refuse || last.device == device && bytes >= last.bytes && o.cfg.Now().Sub(last.at) < refusalPause
	if goal := p.Marks.Refuse + max(bytes, 0); !hopeless && p.Free < goal {
		p.makeSpace(ctx, goal)
		if p.free() < goal {
			o.refused = refusal{at: o.cfg.Now(), device: device, bytes: bytes}
		}
	}
	usage := p.Usage
	usage.Free = p.free()
	return usage.Admit(bytes, p.Marks.Refuse)
}

// OverBudget notes that logs or history were deleted before their time because they exceed their size limit. A busy node does that all the
// time, so there is one event an hour. reason is ReasonLogsTrimmed or ReasonHistoryTrimmed.
func (o *Owner) OverBudget(reason string, bytes int64) {
	o.budgetMu.Lock()
	defer o.budgetMu.Unlock()
	if o.overBudget[reason] == nil {
		o.overBudget[reason] = new(excess)
	}
	e, now := o.overBudget[reason], o.cfg.Now()
	e.bytes += bytes
	if now.Sub(e.reported) < budgetEventPause {
		return
	}
	what := "archived logs early, because the archive exceeds log-max-size or its number of files"
	if reason == ReasonHistoryTrimmed {
		what = "history early, because it exceeds history-max-size"
	}
	o.event(corev1.EventTypeNormal, reason, "Deleted %s of %s", bytesize.Format(e.bytes), what)
	*e = excess{reported: now}
}

func (o *Owner) event(eventType, reason, format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	level := slog.LevelInfo
	if eventType == corev1.EventTypeWarning {
		level = slog.LevelWarn
	}
	o.cfg.Log.Log(context.Background(), level, "disk space", "reason", reason, "message", message)
	o.cfg.Event(eventType, reason, message)
}
