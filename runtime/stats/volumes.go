package stats

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsv1alpha1 "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"shoal/runtime/engine"
)

// volumeStats returns a volume's capacity and usage. For a block device only the capacity is known.
func volumeStats(path string) (statsv1alpha1.FsStats, error) {
	at := metav1.Now()
	info, err := os.Stat(path)
	if err != nil {
		return statsv1alpha1.FsStats{}, err
	}
	if info.Mode()&fs.ModeDevice != 0 {
		device, err := os.Open(path)
		if err != nil {
			return statsv1alpha1.FsStats{}, err
		}
		size, err := device.Seek(0, io.SeekEnd)
		return statsv1alpha1.FsStats{Time: at, CapacityBytes: new(uint64(size))}, errors.Join(err, device.Close())
	}
	d, err := statfs(path)
	return statsv1alpha1.FsStats{
		Time: at, CapacityBytes: &d.capacity, AvailableBytes: &d.available, UsedBytes: new(d.capacity - d.available),
		Inodes: &d.inodes, InodesFree: &d.inodesFree, InodesUsed: new(d.inodes - d.inodesFree),
	}, err
}

// claims returns the usage of a pod's persistent volume claims.
func (n *Node) claims(pod *corev1.Pod) (all []statsv1alpha1.VolumeStats) {
	for _, v := range n.placed(pod) {
		if v.Claim == "" || v.Path == "" {
			continue
		}
		if full, err := n.volumes.read(v.Path); err == nil {
			all = append(all, statsv1alpha1.VolumeStats{Name: v.Name, FsStats: full,
				PVCRef: &statsv1alpha1.PVCReference{Name: v.Claim, Namespace: pod.Namespace}})
		}
	}
	return all
}

func (n *Node) placed(pod *corev1.Pod) []engine.PlacedVolume {
	if n.of.Placed == nil {
		return nil
	}
	return n.of.Placed(pod)
}

// volumeMetrics sets the number of volumes per plugin, and the usage of persistent volume claims, in new gauges.
func (n *Node) volumeMetrics(gauge func(name, help string, labels ...string) *prometheus.GaugeVec) {
	number := gauge("volume_manager_total_volumes", "Number of volumes in Volume Manager", "plugin_name", "state")
	full := map[statsv1alpha1.PVCReference]statsv1alpha1.FsStats{} // two pods may share a claim
	for _, pod := range n.of.Pods() {
		for _, v := range n.placed(pod) {
			plugin := cmp.Or(v.Plugin, "N/A")
			number.WithLabelValues(plugin, "desired_state_of_world").Inc()
			if v.Path != "" {
				number.WithLabelValues(plugin, "actual_state_of_world").Inc()
			}
		}
		for _, v := range n.claims(pod) {
			full[*v.PVCRef] = v.FsStats
		}
	}
	for _, f := range []struct {
		name, help string
		value      func(statsv1alpha1.FsStats) *uint64
	}{
		{"capacity_bytes", "Capacity in bytes of the volume", func(s statsv1alpha1.FsStats) *uint64 { return s.CapacityBytes }},
		{"available_bytes", "Number of available bytes in the volume", func(s statsv1alpha1.FsStats) *uint64 { return s.AvailableBytes }},
		{"used_bytes", "Number of used bytes in the volume", func(s statsv1alpha1.FsStats) *uint64 { return s.UsedBytes }},
		{"inodes", "Maximum number of inodes in the volume", func(s statsv1alpha1.FsStats) *uint64 { return s.Inodes }},
		{"inodes_free", "Number of free inodes in the volume", func(s statsv1alpha1.FsStats) *uint64 { return s.InodesFree }},
		{"inodes_used", "Number of used inodes in the volume", func(s statsv1alpha1.FsStats) *uint64 { return s.InodesUsed }},
	} {
		vec := gauge("kubelet_volume_stats_"+f.name, f.help, "namespace", "persistentvolumeclaim")
		for claim, stats := range full {
			if value := f.value(stats); value != nil {
				vec.WithLabelValues(claim.Namespace, claim.Name).Set(float64(*value))
			}
		}
	}
}
