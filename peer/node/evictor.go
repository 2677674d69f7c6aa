package node

import (
	"context"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	statsv1alpha1 "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"shoal/runtime/plan"
	"shoal/runtime/pods"
	"shoal/runtime/stats"
)

// evictor relieves node pressure. It evicts one pod per round, so that the next measurement shows whether that was enough. The pressure
// conditions, which keep new pods away, are written at once. Package space decides about disk pressure.
type evictor struct {
	engine Runtime
	stats  *stats.Node
	agent  *pods.Agent
	bound  *dispatcher
	status *status
	// volumes returns the bytes of the largest claim or host path on a disk under pressure, and the size of that disk.
	volumes func() (largest, diskSize int64)
	log     *slog.Logger
}

// relieveMemory evicts a pod if the node is under memory pressure.
func (e *evictor) relieveMemory(ctx context.Context) {
	pressure, err := e.stats.Pressure(ctx)
	if err != nil {
		e.log.Debug("the node's pressure could not be measured", "error", err)
		return
	}
	if !pressure.Memory {
		return
	}
	e.status.pressed.Note(pressure, time.Now())
	e.status.standing.changed.give()
	e.evict(ctx, corev1.ResourceMemory, plan.SignalMemory)
}

// evict evicts the pod that ranks first for a resource.
func (e *evictor) evict(ctx context.Context, resource corev1.ResourceName, signal plan.Signal) {
	consumers, err := e.consumers(ctx, resource)
	if err != nil {
		e.log.Warn("the node is under pressure and cannot tell what its pods use", "error", err)
		return
	}
	if resource == corev1.ResourceEphemeralStorage {
		largest, diskSize := e.volumes()
		consumers = plan.Outweighing(consumers, largest, diskSize)
	}
	for _, c := range plan.RankForEviction(consumers, resource) {
		if e.agent.Disrupt(c.Pod.UID, signal, plan.EvictionMessage(c, resource)) {
			e.log.Warn("a pod is evicted, the node is under pressure", "pod", c.Pod.Namespace+"/"+c.Pod.Name, "resource", resource)
			return
		}
	}
}

// consumers measures the pods' memory or disk usage afresh, because the pressure most often comes from the pod that started last.
func (e *evictor) consumers(ctx context.Context, resource corev1.ResourceName) ([]plan.Consumer, error) {
	used := map[string]map[string]int64{} // by pod's UID and container
	if resource == corev1.ResourceMemory {
		usage, err := e.engine.Usage(ctx)
		if err != nil {
			return nil, err
		}
		for _, pod := range usage {
			used[pod.PodUID] = map[string]int64{}
			for _, c := range pod.Containers {
				used[pod.PodUID][c.Name] = int64(c.Usage.WorkingSetBytes)
			}
		}
	} else {
		summary, err := e.stats.Summary(ctx)
		if err != nil {
			return nil, err
		}
		for i := range summary.Pods {
			used[summary.Pods[i].PodRef.UID] = diskOf(&summary.Pods[i])
		}
	}
	var consumers []plan.Consumer
	for _, pod := range e.bound.all() {
		if of := used[string(pod.UID)]; of != nil {
			consumers = append(consumers, plan.Consumer{Pod: pod, Containers: of})
		}
	}
	return consumers, nil
}

// diskOf returns a pod's disk usage by container. The usage of emptyDir volumes is under the empty name.
func diskOf(pod *statsv1alpha1.PodStats) map[string]int64 {
	of := map[string]int64{}
	var sum int64
	for _, c := range pod.Containers {
		for _, fs := range []*statsv1alpha1.FsStats{c.Rootfs, c.Logs} {
			if fs != nil && fs.UsedBytes != nil {
				of[c.Name] += int64(*fs.UsedBytes)
				sum += int64(*fs.UsedBytes)
			}
		}
	}
	if all := pod.EphemeralStorage; all != nil && all.UsedBytes != nil {
		of[""] = max(0, int64(*all.UsedBytes)-sum)
	}
	return of
}

func usedBytes(fs *statsv1alpha1.FsStats) int64 {
	if fs == nil || fs.UsedBytes == nil {
		return 0
	}
	return int64(*fs.UsedBytes)
}
