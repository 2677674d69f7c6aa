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

// Pressure is what the node is short of, and whether its runtime answers.
type Pressure struct {
	Memory, Disk, PIDs bool
	Inodes             bool  // Disk is for lack of inodes
	Runtime            error // nil: ready
	ShuttingDown       bool  // the host is
}

// Pressure measures now. It leaves Disk unset: a disk is under pressure only after the node has freed what it can.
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
	return p, nil
}

// Thresholds returns the eviction thresholds that apply.
func (h *Host) Thresholds() Thresholds { return h.cfg.Thresholds }

// pressureLasts is for how long a pressure is reported at least. One that evicting a pod has ended at once would never be seen, and the pod's
// successor could come back to the same node. (The kubelet reports it for five minutes.)
const pressureLasts = 15 * time.Second

// Lasting remembers what a node was short of. It is safe for concurrent use.
type Lasting struct {
	mu           sync.Mutex
	memory, disk time.Time
}

// Note takes in what was measured and returns what is to be reported.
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

// pids counts the threads of the host and how many there may be, as the kubelet does.
func pids(proc string) (used, most int64) {
	// "0.35 0.40 0.41 2/3518 3715089": of 3518 threads, each of which has an ID, 2 want to run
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

// Conditions are the Node object's conditions. Times of those in old whose status did not change are kept; lastHeartbeatTime is now.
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
		pressure(corev1.NodeDiskPressure, p.Disk, "KubeletHasDiskPressure", "KubeletHasNoDiskPressure", disk, "kubelet has no disk pressure"),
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

// largest turns the largest images into what a Node object shows.
func largest(images []engine.Image, most int) []corev1.ContainerImage {
	images = slices.Clone(images)
	slices.SortStableFunc(images, func(a, b engine.Image) int { return cmp.Compare(b.Size, a.Size) })
	var out []corev1.ContainerImage
	for _, i := range images[:min(most, len(images))] {
		out = append(out, corev1.ContainerImage{Names: slices.Concat(i.Digests, i.Names), SizeBytes: i.Size})
	}
	return out
}
