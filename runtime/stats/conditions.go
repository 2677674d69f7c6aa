package stats

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/runtime/capacity"
	"shoal/runtime/engine"
)

// Pressure holds the inputs of a node's conditions: resource pressure, and the state of the container runtime and the host.
type Pressure struct {
	Memory, Disk, PIDs bool
	Inodes             bool   // Disk is for lack of inodes
	DiskNote           string // ends the message of the disk's condition
	Runtime            error  // nil: ready
	ShuttingDown       bool   // the host is shutting down
}

// Pressure measures the current pressure. It leaves Disk unset: a disk is under pressure only after the node has reclaimed space.
func (h *Host) Pressure(ctx context.Context) (Pressure, error) {
	var p Pressure
	m, err := h.memory()
	if err != nil {
		return p, err
	}
	limits := h.cfg.Thresholds
	p.Memory = limits[signalMemory].crossed(m.available, m.total)
	_, p.Runtime = h.cfg.Engine.Info(ctx)
	used, most := pids(h.cfg.Proc)
	p.PIDs = limits[signalPIDs].crossed(uint64(max(0, most-used)), uint64(most))
	if pods := h.cfg.Engine.PIDLimit(); pods.Limit > 0 {
		p.PIDs = p.PIDs || limits[signalPIDs].crossed(pods.Available, pods.Limit)
	}
	return p, nil
}

// Thresholds returns the eviction thresholds that apply.
func (h *Host) Thresholds() Thresholds { return h.cfg.Thresholds }

// pressureLasts is the minimum time for which a pressure is reported. Otherwise a pressure that one eviction relieves would never be
// seen, and the pod's replacement could land on the same node. The kubelet reports it for five minutes.
const pressureLasts = 15 * time.Second

// Lasting keeps memory and disk pressure reported for pressureLasts after they were last measured. It is safe for concurrent use.
type Lasting struct {
	mu           sync.Mutex
	memory, disk time.Time
}

// Note records a measurement and returns the pressure to report.
func (l *Lasting) Note(p Pressure, now time.Time) Pressure {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.Memory {
		l.memory = now
	}
	if p.Disk {
		l.disk = now
	}
	p.Memory = now.Sub(l.memory) < pressureLasts
	p.Disk = now.Sub(l.disk) < pressureLasts
	return p
}

func (h *Host) imageDisk(ctx context.Context) (disk, error) {
	info, err := h.cfg.Engine.Info(ctx)
	if err != nil {
		return disk{}, err
	}
	return statfs(info.ImageRoot)
}

// pids returns the number of threads on the host and their limit, as the kubelet counts them.
func pids(proc string) (used, most int64) {
	// "0.35 0.40 0.41 2/3518 3715089": 2 of 3518 threads are runnable. Each thread takes a PID.
	load := strings.Fields(readText(filepath.Join(proc, "loadavg")))
	if len(load) < 4 {
		return 0, 0
	}
	_, threads, _ := strings.Cut(load[3], "/")
	used, err := strconv.ParseInt(threads, 10, 64)
	if err != nil {
		return 0, 0
	}
	most, err = strconv.ParseInt(readText(filepath.Join(proc, "sys/kernel/pid_max")), 10, 64)
	if err != nil {
		return used, 0
	}
	return used, most
}

// Conditions returns the Node's conditions. One whose status is the same as in old keeps its lastTransitionTime; lastHeartbeatTime
// is now.
func Conditions(p Pressure, old []corev1.NodeCondition, now time.Time) []corev1.NodeCondition {
	pressure := func(kind corev1.NodeConditionType, on bool, yes, no, messageYes, messageNo string) corev1.NodeCondition {
		if on {
			return corev1.NodeCondition{Type: kind, Status: corev1.ConditionTrue, Reason: yes, Message: messageYes}
		}
		return corev1.NodeCondition{Type: kind, Status: corev1.ConditionFalse, Reason: no, Message: messageNo}
	}
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady",
		Message: "kubelet is posting ready status"}
	if p.ShuttingDown {
		ready.Status, ready.Reason, ready.Message = corev1.ConditionFalse, "KubeletNotReady", capacity.ShuttingDown
	} else if p.Runtime != nil {
		ready.Status, ready.Reason, ready.Message = corev1.ConditionFalse, "KubeletNotReady", fmt.Sprintf("container runtime is down: %v", p.Runtime)
	}
	disk := "kubelet has disk pressure"
	if p.Inodes {
		disk += ": too few free inodes"
	}
	out := []corev1.NodeCondition{
		pressure(corev1.NodeMemoryPressure, p.Memory, "KubeletHasInsufficientMemory", "KubeletHasSufficientMemory",
			"kubelet has insufficient memory available", "kubelet has sufficient memory available"),
		pressure(corev1.NodeDiskPressure, p.Disk, "KubeletHasDiskPressure", "KubeletHasNoDiskPressure", disk+p.DiskNote,
			"kubelet has no disk pressure"+p.DiskNote),
		pressure(corev1.NodePIDPressure, p.PIDs, "KubeletHasInsufficientPID", "KubeletHasSufficientPID", "kubelet has insufficient PID available",
			"kubelet has sufficient PID available"),
		ready,
	}
	for i := range out {
		c := &out[i]
		c.LastHeartbeatTime, c.LastTransitionTime = metav1.NewTime(now), metav1.NewTime(now)
		for _, o := range old {
			if o.Type == c.Type && o.Status == c.Status {
				c.LastTransitionTime = o.LastTransitionTime
			}
		}
	}
	return out
}

// largest returns the largest images in the format of a Node's status.
func largest(images []engine.Image, most int) []corev1.ContainerImage {
	images = slices.Clone(images)
	slices.SortStableFunc(images, func(a, b engine.Image) int { return cmp.Compare(b.Size, a.Size) })
	var out []corev1.ContainerImage
	for _, i := range images[:min(most, len(images))] {
		out = append(out, corev1.ContainerImage{Names: slices.Concat(i.Digests, i.Names), SizeBytes: i.Size})
	}
	return out
}
