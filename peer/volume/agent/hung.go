package agent

import "shoal/runtime/replvol/control"

// WantsFailover reports whether an attached volume waits for a hung disk, and could fail over. It takes no lock that a hung call may hold.
func (h *Host) WantsFailover() bool {
	for range h.hung.Range {
		return true
	}
	return false
}

// noteHung keeps a volume in h.hung from when it could fail over until its disk responds.
func (h *Host) noteHung(volume string, status *control.Status) {
	r := h.Volumes.Get(volume)
	if status.Stalled != control.DiskHung || r == nil {
		h.hung.Delete(volume)
	} else if own := r.On(h.PeerID); own != nil && status.Device != "" && r.HasStandby(own, h.alive) {
		h.hung.Store(volume, true)
	}
}

func (h *Host) hasHungReplica() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.local {
		if l.status.Stalled == control.DiskHung {
			return true
		}
	}
	return false
}
