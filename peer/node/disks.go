package node

import (
	"context"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/diskspace"
	"shoal/internal/sleep"
	"shoal/internal/sysmon"
	"shoal/peer/host/datadir"
	"shoal/peer/node/ephemeral"
	"shoal/peer/node/growth"
	"shoal/peer/node/space"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/embedded"
	"shoal/runtime/logarchive"
	"shoal/runtime/plan"
	"shoal/runtime/stats"
)

// disks finds and measures the file systems that the node monitors. Usually one has the data directory, the images and the logs.
type disks struct {
	dataDir    string
	logDir     string // "" on a simulated machine
	thresholds stats.Thresholds
	// imageDir is nil until the runtime has named it. Writers must not wait for the runtime, so each round stores it here.
	imageDir atomic.Pointer[string]
}

func (d *disks) measure() ([]space.Disk, error) {
	var all []space.Disk
	for _, place := range []space.Disk{{Path: d.dataDir, Data: true}, {Path: d.images(), Images: true}, {Path: d.logDir, Logs: true}} {
		if place.Path == "" {
			continue
		}
		var err error
		if place.Usage, err = diskspace.Measure(place.Path); err != nil && place.Data {
			return nil, err
		} else if err != nil { // a system's containerd may have its root in another mount namespace
			continue
		}
		if i := slices.IndexFunc(all, func(disk space.Disk) bool { return disk.Device == place.Device }); i >= 0 {
			all[i].Images = all[i].Images || place.Images
			all[i].Logs = all[i].Logs || place.Logs
		} else {
			all = append(all, place)
		}
	}
	for i := range all {
		disk := &all[i]
		basis := diskspace.Basis(disk.Size)
		disk.Marks = diskspace.MarksFor(basis, d.thresholds.DiskBytes(basis, disk.Data, disk.Images))
		disk.FewInodes = disk.Data && d.thresholds.FewInodes(disk.InodesFree, disk.Inodes)
		if disk.FewInodes {
			disk.MissingInodes = d.thresholds.MissingInodes(disk.InodesFree, disk.Inodes)
		}
	}
	return all, nil
}

// data measures the disk with the data directory.
func (d *disks) data() (diskspace.Usage, diskspace.Marks, error) {
	all, err := d.measure()
	if err != nil {
		return diskspace.Usage{}, diskspace.Marks{}, err
	}
	return all[0].Usage, all[0].Marks, nil
}

// findImages asks the runtime for the directory of its images. If the runtime is down, the last response stays valid.
func (d *disks) findImages(ctx context.Context, runtime Runtime) {
	if info, err := runtime.Info(ctx); err == nil {
		d.imageDir.Store(&info.ImageRoot)
	}
}

// images returns the directory of the images, or "" if it is not known.
func (d *disks) images() string {
	if dir := d.imageDir.Load(); dir != nil {
		return *dir
	}
	return ""
}

// ownDisks creates the owner of the node's disk space, and connects it to the writers.
func (n *Node) ownDisks() {
	stores := space.Stores{Images: n.images, KeptVolumes: n.keptVolumes}
	if n.logs != nil {
		stores.Logs = n.logs
		n.logs.OverBudget = func(bytes int64) { n.owner.OverBudget(space.ReasonLogsTrimmed, bytes) }
	}
	n.owner = space.New(space.Config{
		Disks: n.disks.measure, Thresholds: n.cfg.Images, Paused: n.growth.Waiting, Now: time.Now, Log: n.cfg.Log,
		Event: func(eventType, reason, message string) { n.client.event(n.cfg.reference(), eventType, reason, message) },
	}, stores)
	n.status.disks = n.owner
	n.evictor.volumes = n.growth.Largest
	n.ephemeral = n.cfg.newEphemeralEvictor(n.growth)
	n.ephemeral.Fail = n.agent.Fail
	if n.cfg.Space != nil {
		n.cfg.Space.SetOwner(n.owner)
	}
}

func (c Config) newEphemeralEvictor(guard *growth.Guard) *ephemeral.Evictor {
	logs, _ := c.podLogs()
	return &ephemeral.Evictor{DataDir: datadir.Dir(c.DataDir), LogDir: logs, CgroupRoot: c.cgroupRoot(), PauseFiller: guard.PauseFiller, Log: c.Log}
}

func (c Config) newGrowthGuard(d *disks, changed func(), event func(*corev1.Pod, string)) *growth.Guard {
	logs, _ := c.podLogs()
	return growth.New(growth.Config{
		DataDir: datadir.Dir(c.DataDir), LogDir: logs, StateDir: filepath.Join(containerd.StateDir(c.DataDir), "paused"), Disk: d.data,
		Changed: changed, Event: event, Log: c.Log,
		Processes: func(cgroup string) (map[int]bool, error) {
			cgroups, err := containerd.PodCgroups(c.cgroupRoot(), cgroup)
			if err != nil {
				return nil, err
			}
			return cgroups.Processes()
		},
	})
}

// RelieveDisk is [Node.RelieveDisk] for a peer that cannot start. It needs only DataDir, CgroupParent, Platform and Log.
func RelieveDisk(ctx context.Context, cfg Config) {
	if !cfg.Platform.Simulated() {
		guard := cfg.newGrowthGuard(&disks{dataDir: cfg.DataDir}, func() {}, func(*corev1.Pod, string) {})
		cfg.newEphemeralEvictor(guard).Relieve(ctx)
	}
}

// RelieveDisk evicts or pauses the pods whose files keep the peer from writing to its data directory, if there are any.
func (n *Node) RelieveDisk(ctx context.Context) {
	if !n.cfg.Platform.Simulated() {
		n.ephemeral.Relieve(ctx)
	}
}

// makeSpaceForPull implements pods.ImagesConfig.MakeSpace. A pull is never refused, because a pod waits for it.
func (g *base) makeSpaceForPull(ctx context.Context, bytes int64) {
	if dir := g.disks.images(); dir != "" {
		_ = g.cfg.Space.Reserve(ctx, dir, bytes)
	}
}

// Space returns the owner of the node's disk space.
func (n *Node) Space() *space.Owner { return n.owner }

// SetOrigins tells the node which of its images can be pulled again. Without origins, as on a guest, it assumes that none can.
func (n *Node) SetOrigins(origins Origins) { n.images.origins.Store(&origins) }

// Guard returns what writers ask for disk space.
func (n *Node) Guard() *diskspace.Guard { return n.cfg.Space }

// DiskMarks returns the marks of the disk with the data directory. They are zero if the disk cannot be measured.
func (n *Node) DiskMarks() diskspace.Marks {
	_, marks, _ := n.disks.data()
	return marks
}

// keepHeadroom sets the peer's headroom aside, unless that would pause a pod.
func (n *Node) keepHeadroom() {
	usage, marks, err := n.disks.data()
	if err == nil && !n.cfg.Platform.Simulated() {
		err = datadir.Dir(n.cfg.DataDir).KeepHeadroom(diskspace.Basis(usage.Size), usage.Free-marks.Resume)
	}
	if err != nil {
		n.cfg.Log.Debug("cannot set space aside for a full disk", "error", err)
	}
}

// tidyEvery is the interval at which the node looks for files that nothing needs any more.
const tidyEvery = 6 * time.Hour

// tendDisks runs the owner's rounds until ctx is done. It has a goroutine of its own, because a round can wait for the cluster or a disk.
func (n *Node) tendDisks(ctx context.Context) error {
	var tidied time.Time
	for {
		n.disks.findImages(ctx, n.engine)
		n.RelieveDisk(ctx) // before the round, which would delete history and kept volumes for a pod's scratch files
		n.keepHeadroom()
		before, needed := n.owner.Pressure(), n.owner.NeededVolumes()
		evict, err := n.owner.Round(ctx)
		if err != nil {
			n.cfg.Log.Warn("cannot measure the node's disk", "error", err)
		}
		if n.owner.Pressure() {
			n.status.pressed.Note(stats.Pressure{Disk: true}, time.Now())
		}
		if n.owner.Pressure() != before || !slices.Equal(n.owner.NeededVolumes(), needed) {
			n.standing.changed.give()
		}
		if evict {
			n.evictor.evict(ctx, corev1.ResourceEphemeralStorage, plan.DiskSignal(n.owner.FewInodes()))
		}
		if !n.cfg.Platform.Simulated() && time.Since(tidied) >= tidyEvery {
			tidied = time.Now()
			n.tidy(ctx)
		}
		if sleep.For(ctx, sysmon.Together(stats.UseInterval)) != nil {
			return nil
		}
	}
}

// tidy deletes the binaries of earlier versions, and the records of images that are gone.
func (n *Node) tidy(ctx context.Context) {
	removed, err := embedded.RemoveUnused(datadir.Dir(n.cfg.DataDir).Programs(), containerd.ShimRuntimes)
	if len(removed) > 0 {
		n.cfg.Log.Info("deleted the binaries of earlier versions", "files", removed)
	}
	if err != nil {
		n.cfg.Log.Warn("cannot delete the binaries of earlier versions", "error", err)
	}
	n.images.forgetRemoved(ctx)
}

// logBudget fits the limits of the log archive to its disk.
func (n *Node) logBudget(limits logarchive.Limits) logarchive.Limits {
	if disk, err := diskspace.Measure(n.logs.Dir); err == nil {
		limits.Bytes = diskspace.Budget(limits.Bytes, disk.Size)
	}
	return limits
}
