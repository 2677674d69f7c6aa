package stats

import (
	"context"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsv1alpha1 "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"shoal/runtime/engine"
)

// cpuSample is one reading of a cumulative CPU time counter. Two readings give a rate.
type cpuSample struct {
	at      time.Time
	nanos   uint64
	rate    uint64 // nanocores over the last interval
	hasRate bool
}

// minInterval is the shortest time that a rate is measured over.
const minInterval = time.Second

// rate returns nanocores since the sample before, nil for the first one.
func (n *Node) rate(key string, at time.Time, nanos uint64) *uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	before, known := n.samples[key]
	switch passed := at.Sub(before.at); {
	case !known || nanos < before.nanos:
		n.samples[key] = cpuSample{at: at, nanos: nanos}
		return nil
	case passed >= minInterval:
		before = cpuSample{at: at, nanos: nanos, rate: uint64(float64(nanos-before.nanos) / passed.Seconds()), hasRate: true}
		n.samples[key] = before
	}
	if !before.hasRate {
		return nil
	}
	return &before.rate
}

// forget drops the samples that are older than an hour.
func (n *Node) forget(now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for key, s := range n.samples {
		if now.Sub(s.at) > time.Hour {
			delete(n.samples, key)
		}
	}
}

// Summary returns the response for /stats/summary. Rates cover the time since the previous summary.
func (n *Node) Summary(ctx context.Context) (*statsv1alpha1.Summary, error) {
	node, err := n.nodeStats(ctx)
	if err != nil {
		return nil, err
	}
	usage, err := n.cfg.Engine.Stats(ctx)
	if err != nil {
		return nil, err
	}
	byUID := map[string]*engine.PodStats{}
	for i := range usage {
		byUID[usage[i].PodUID] = &usage[i]
	}
	out := &statsv1alpha1.Summary{Node: node, Pods: []statsv1alpha1.PodStats{}}
	for _, pod := range n.of.Pods() {
		if u := byUID[string(pod.UID)]; u != nil {
			out.Pods = append(out.Pods, n.podStats(pod, u))
		}
	}
	n.forget(time.Now())
	return out, nil
}

func (n *Node) nodeStats(ctx context.Context) (statsv1alpha1.NodeStats, error) {
	now := time.Now()
	at := metav1.NewTime(now)
	out := statsv1alpha1.NodeStats{NodeName: n.cfg.NodeName, StartTime: metav1.NewTime(bootTime(n.cfg.Proc))}
	nanos, err := cpuNanos(n.cfg.Proc)
	if err != nil {
		return out, err
	}
	m, err := n.memory()
	if err != nil {
		return out, err
	}
	d, err := statfs(n.cfg.DataDir)
	if err != nil {
		return out, err
	}
	out.CPU = &statsv1alpha1.CPUStats{Time: at, UsageCoreNanoSeconds: &nanos, UsageNanoCores: n.rate("node", now, nanos)}
	out.Memory = &statsv1alpha1.MemoryStats{Time: at, AvailableBytes: new(m.total - m.workingSet()), UsageBytes: new(m.usage()),
		WorkingSetBytes: new(m.workingSet()), RSSBytes: new(m.anon)}
	out.Fs = d.stats(at)
	used, most := pids(n.cfg.Proc)
	out.Rlimit = &statsv1alpha1.RlimitStats{Time: at, MaxPID: &most, NumOfRunningProcesses: &used}
	if info, err := n.cfg.Engine.Info(ctx); err == nil && info.ImageRoot != "" {
		if d, err := statfs(info.ImageRoot); err == nil {
			image := d.stats(at)
			image.UsedBytes = new(info.ImageBytes)
			out.Runtime = &statsv1alpha1.RuntimeStats{ImageFs: image, ContainerFs: d.stats(at)}
		}
	}
	return out, nil
}

func (d disk) stats(at metav1.Time) *statsv1alpha1.FsStats {
	return &statsv1alpha1.FsStats{
		Time: at, AvailableBytes: new(d.available), CapacityBytes: new(d.capacity), UsedBytes: new(d.capacity - d.available),
		Inodes: new(d.inodes), InodesFree: new(d.inodesFree), InodesUsed: new(d.inodes - d.inodesFree),
	}
}

func (n *Node) podStats(pod *corev1.Pod, u *engine.PodStats) statsv1alpha1.PodStats {
	out := statsv1alpha1.PodStats{
		PodRef:     statsv1alpha1.PodReference{Name: pod.Name, Namespace: pod.Namespace, UID: string(pod.UID)},
		Containers: []statsv1alpha1.ContainerStats{},
		CPU:        n.cpu("pod/"+u.PodUID, u.Usage), Memory: memoryStats(u.Usage),
		ProcessStats: &statsv1alpha1.ProcessStats{ProcessCount: new(u.Usage.Processes)},
	}
	if pod.Status.StartTime != nil {
		out.StartTime = *pod.Status.StartTime
	}
	at := metav1.NewTime(u.Usage.At)
	var ephemeral engine.FSUsage
	for _, c := range u.Containers {
		s := statsv1alpha1.ContainerStats{
			Name: c.Name, StartTime: startOf(pod, c.Name), CPU: n.cpu("container/"+c.ID, c.Usage), Memory: memoryStats(c.Usage),
			Rootfs: fsStats(c.RootFS, at),
		}
		ephemeral = sum(ephemeral, c.RootFS)
		if n.of.LogDir != nil {
			logs := treeUsage(filepath.Join(n.of.LogDir(pod), c.Name))
			s.Logs = fsStats(logs, at)
			ephemeral = sum(ephemeral, logs)
		}
		out.Containers = append(out.Containers, s)
	}
	if n.of.VolumeUsage != nil {
		usage := n.of.VolumeUsage(pod)
		for _, v := range pod.Spec.Volumes {
			if used, ok := usage[v.Name]; ok {
				out.VolumeStats = append(out.VolumeStats, statsv1alpha1.VolumeStats{Name: v.Name, FsStats: *fsStats(used, at)})
				if v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumDefault {
					ephemeral = sum(ephemeral, used)
				}
			}
		}
	}
	out.VolumeStats = append(out.VolumeStats, n.claims(pod)...)
	out.EphemeralStorage = fsStats(ephemeral, at)
	return out
}

func sum(a, b engine.FSUsage) engine.FSUsage {
	return engine.FSUsage{UsedBytes: a.UsedBytes + b.UsedBytes, InodesUsed: a.InodesUsed + b.InodesUsed}
}

func fsStats(u engine.FSUsage, at metav1.Time) *statsv1alpha1.FsStats {
	return &statsv1alpha1.FsStats{Time: at, UsedBytes: new(u.UsedBytes), InodesUsed: new(u.InodesUsed)}
}

func (n *Node) cpu(key string, u engine.Usage) *statsv1alpha1.CPUStats {
	return &statsv1alpha1.CPUStats{Time: metav1.NewTime(u.At), UsageCoreNanoSeconds: new(u.CPUNanos), UsageNanoCores: n.rate(key, u.At, u.CPUNanos)}
}

func memoryStats(u engine.Usage) *statsv1alpha1.MemoryStats {
	out := &statsv1alpha1.MemoryStats{
		Time: metav1.NewTime(u.At), UsageBytes: new(u.MemoryBytes), WorkingSetBytes: new(u.WorkingSetBytes), RSSBytes: new(u.RSSBytes),
		PageFaults: new(u.PageFaults), MajorPageFaults: new(u.MajorPageFaults),
	}
	if u.MemoryLimitBytes > u.WorkingSetBytes {
		out.AvailableBytes = new(u.MemoryLimitBytes - u.WorkingSetBytes)
	}
	return out
}

// startOf is when the running container of a name started.
func startOf(pod *corev1.Pod, name string) metav1.Time {
	for _, list := range [][]corev1.ContainerStatus{pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses} {
		for _, c := range list {
			if c.Name == name && c.State.Running != nil {
				return c.State.Running.StartedAt
			}
		}
	}
	return metav1.Time{}
}

// treeUsage sums the files below a directory, skipping unreadable entries.
func treeUsage(dir string) engine.FSUsage {
	var out engine.FSUsage
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error { // the function never fails
		if err != nil {
			return nil //nolint:nilerr // gone meanwhile
		}
		if info, err := d.Info(); err == nil {
			if st, ok := info.Sys().(*syscall.Stat_t); ok {
				out.UsedBytes += uint64(st.Blocks) * 512
				out.InodesUsed++
			}
		}
		return nil
	})
	return out
}
