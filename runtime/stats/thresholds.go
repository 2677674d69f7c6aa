package stats

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// The eviction signals, named as the kubelet names them.
const (
	signalMemory     = "memory.available"
	signalNodeDisk   = "nodefs.available"
	signalNodeInodes = "nodefs.inodesFree"
	signalImageDisk  = "imagefs.available"
	signalPIDs       = "pid.available"
)

// Threshold is an amount, or a share of the capacity. The zero Threshold is never crossed.
type Threshold struct {
	Amount uint64
	Share  float64
}

// crossed reports whether too little is available. A file system without an inode count has no inodes to run out of.
func (t Threshold) crossed(available, capacity uint64) bool {
	return capacity > 0 && (available < t.Amount || float64(available) < t.Share*float64(capacity))
}

// Thresholds maps each eviction signal to the availability below which a node is under pressure.
type Thresholds map[string]Threshold

// DiskBytes returns the free space below which a disk is under pressure. data and images say whether it is the nodefs and the imagefs.
func (t Thresholds) DiskBytes(size int64, data, images bool) (bytes int64) {
	for signal, applies := range map[string]bool{signalNodeDisk: data, signalImageDisk: images} {
		if applies {
			bytes = max(bytes, int64(t[signal].Amount), int64(t[signal].Share*float64(size)))
		}
	}
	return bytes
}

// FewInodes reports whether the nodefs is under pressure for lack of inodes.
func (t Thresholds) FewInodes(free, all int64) bool {
	return t[signalNodeInodes].crossed(uint64(free), uint64(all))
}

// MissingInodes returns how many inodes must be freed to end that pressure.
func (t Thresholds) MissingInodes(free, all int64) int64 {
	if !t.FewInodes(free, all) {
		return 0
	}
	return max(int64(t[signalNodeInodes].Amount), int64(t[signalNodeInodes].Share*float64(all))+1) - free
}

// ParseThresholds reads items such as "memory.available<200Mi" or "nodefs.available<5%". Other signals keep the kubelet's defaults.
// https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#hard-eviction-thresholds
func ParseThresholds(items []string) (Thresholds, error) {
	all := Thresholds{
		signalMemory: {Amount: 100 << 20}, signalNodeDisk: {Share: 0.10}, signalNodeInodes: {Share: 0.05}, signalImageDisk: {Share: 0.15},
		signalPIDs: {Share: 0.05},
	}
	for _, item := range items {
		signal, value, found := strings.Cut(item, "<")
		signal = strings.TrimSpace(signal)
		if _, known := all[signal]; !known || !found {
			return nil, fmt.Errorf("%q is not SIGNAL<VALUE with one of the signals %s", item, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
		}
		threshold, valid := parseThreshold(strings.TrimSpace(value))
		if !valid {
			return nil, fmt.Errorf("%q needs a quantity such as 200Mi, or a percentage below 100%%", item)
		}
		all[signal] = threshold
	}
	return all, nil
}

func parseThreshold(text string) (t Threshold, valid bool) {
	if number, isShare := strings.CutSuffix(text, "%"); isShare {
		percent, err := strconv.ParseFloat(number, 64)
		return Threshold{Share: percent / 100}, err == nil && percent >= 0 && percent < 100
	}
	amount, err := resource.ParseQuantity(text)
	return Threshold{Amount: uint64(amount.Value())}, err == nil && amount.Sign() >= 0
}

// ParseReserved parses the resources reserved for the system: quantities of cpu, memory and ephemeral-storage.
func ParseReserved(texts map[string]string) (corev1.ResourceList, error) {
	reserved := corev1.ResourceList{}
	for _, key := range slices.Sorted(maps.Keys(texts)) {
		name := corev1.ResourceName(key)
		if name != corev1.ResourceCPU && name != corev1.ResourceMemory && name != corev1.ResourceEphemeralStorage {
			return nil, fmt.Errorf("%q is not cpu, memory or ephemeral-storage", key)
		}
		amount, err := resource.ParseQuantity(texts[key])
		if err != nil || amount.Sign() < 0 {
			return nil, fmt.Errorf("%s=%s is not a quantity such as 500m or 1Gi", key, texts[key])
		}
		reserved[name] = amount
	}
	return reserved, nil
}

// The default memory reserve is an eighth of the capacity, within these bounds in bytes. The peer, containerd and the shim use up to half of the
// larger one when idle.
const (
	minDefaultReserve = 100 << 20
	maxDefaultReserve = 256 << 20
)

// reserve completes cfg.Reserved, and refuses a reserve that leaves pods nothing.
func (h *Host) reserve() error {
	memory := int64(minDefaultReserve)
	if !h.cfg.SmallReserve {
		memory = min(max(h.capacity.Memory().Value()/8>>20<<20, minDefaultReserve), maxDefaultReserve)
	}
	h.reserved = corev1.ResourceList{corev1.ResourceMemory: *resource.NewQuantity(memory, resource.BinarySI)}
	for name, amount := range h.cfg.Reserved {
		if capacity := h.capacity[name]; amount.Cmp(capacity) >= 0 {
			return fmt.Errorf("--system-reserved %s=%s leaves pods nothing of this node's %s", name, &amount, &capacity)
		}
		h.reserved[name] = amount
	}
	return nil
}
