package agent

import (
	"fmt"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/placement/replvol"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/replvol/device"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/driver"
)

// Describe updates this node's Node object: an annotation with its offer for volumes, and a label for each volume that its pods can
// use. The labels stay unchanged until the records are known.
func (h *Host) Describe(node *corev1.Node) {
	all := h.Volumes.All()
	offer := h.offerNow(all, replvol.OfferOf(node))
	offer.NoteReplicas(all, h.PeerID, h.alive)
	h.mu.Lock()
	offer.Strays = h.offered
	offer.ShuttingDown = h.shuttingDown
	h.mu.Unlock()
	node.Annotations[replvol.OfferAnnotation] = offer.String()
	if !h.Volumes.Known() {
		return
	}
	maps.DeleteFunc(node.Labels, func(key, _ string) bool { return strings.HasPrefix(key, replvol.LabelPrefix) })
	for _, r := range all {
		if own := r.On(h.PeerID); own != nil && own.InSync && own.Usable() && !r.Snapshot && !r.Unsure && !r.Deleted {
			node.Labels[replvol.LabelPrefix+r.Name] = "true"
		}
	}
}

// offerNow returns the current offer. It keeps the previously offered capacity while that is close enough, because every update of
// a Node is sent to every leader.
func (h *Host) offerNow(all []*replvol.Record, before replvol.Offer) replvol.Offer {
	if err := device.Lacks(); err != nil {
		return replvol.Offer{Lacks: err.Error()}
	}
	if h.hasHungReplica() { // measuring the disk could hang, too
		before.Room = 0
		return before
	}
	free, err := h.unreservedSpace(all)
	if err != nil {
		return replvol.Offer{Lacks: err.Error()}
	}
	if free >= before.Room && free-before.Room <= free/5 {
		free = before.Room
	} else {
		free = (free - free/10) >> 20 << 20
	}
	return replvol.Offer{Room: free, FileSystems: driver.Makeable(), Freezes: fence.CanFreeze()}
}

// unreservedSpace returns the free space of the disk, minus the space that this node's sparse replicas may still allocate.
func (h *Host) unreservedSpace(all []*replvol.Record) (int64, error) {
	free, err := h.Space.Available(h.Root)
	if err != nil {
		return 0, fmt.Errorf("cannot measure its disk: %w", err)
	}
	found, err := disk.List(h.Root)
	if err != nil {
		return 0, fmt.Errorf("cannot list its replicas: %w", err)
	}
	used := map[string]int64{}
	for _, f := range found {
		used[f.Volume] += f.Used
	}
	for _, r := range all {
		if r.On(h.PeerID) != nil {
			free -= max(r.Size-used[r.Name], 0)
		}
	}
	return max(free, 0), nil
}

// Strays returns the directories of replicas on this node that no record lists. They are never deleted, because the records may be
// outdated.
func (h *Host) Strays() (dirs []string) {
	if !h.Volumes.Known() {
		return nil
	}
	found, _ := disk.List(h.Root) // offerNow reports the error
	for _, f := range found {
		r := h.Volumes.Get(f.Volume)
		if r == nil || !r.Unsure && (r.On(h.PeerID) == nil || r.On(h.PeerID).ID != uint32(f.Copy)) {
			dirs = append(dirs, f.Path)
		}
	}
	return append(dirs, h.kept()...)
}
