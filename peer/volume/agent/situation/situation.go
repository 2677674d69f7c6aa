// Package situation holds the decisions about one node's replica of a volume: the desired state that peer-volumes is given, and how its status
// changes the volume's record. It is pure, so the simulation runs the same code as a peer.
package situation

import (
	"cmp"
	"time"

	"shoal/placement/replvol"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/protocol"
)

// Situation is all that decides about a host's copy of a volume.
type Situation struct {
	Host   string
	Record *replvol.Record // nil if there is none
	Status control.Status
	Alive  func(*replvol.Member) bool
	// Attaching says that the driver waits for the volume; SourceHere that the volume which this one is filled from can be had here.
	Attaching, SourceHere bool
	// Keeping says that the replica is superseded and has not been moved aside yet, so it must not be deleted.
	Keeping bool
}

// ForProtocol is what the protocol knows of a record.
func ForProtocol(r *replvol.Record) protocol.Record {
	p := protocol.Record{Revision: r.Revision, Epoch: protocol.Epoch(r.Epoch), Primary: protocol.CopyID(r.Primary), MinInSync: r.MinCopies}
	for _, m := range r.Members {
		if m.InSync {
			p.InSync = append(p.InSync, protocol.CopyID(m.ID))
		}
		if m.Usable() {
			p.Copies = append(p.Copies, protocol.CopyID(m.ID))
		}
	}
	return p
}

// Holds reports whether a host has the volume, or is the one that takes it for work without a pod.
func Holds(r *replvol.Record, host string, alive func(*replvol.Member) bool) bool {
	holder := r.Holder(alive)
	return holder != nil && holder.Host == host
}

// Want is what the program is told; false if there is nothing to say.
func (s Situation) Want() (control.Want, bool) {
	r := s.Record
	var own *replvol.Member
	if r != nil && !r.Unsure {
		own = r.On(s.Host)
	}
	if own == nil {
		return control.Want{Copy: s.Status.Copy, Closed: true}, s.Status.Open
	}
	w := control.Want{Copy: protocol.CopyID(own.ID)}
	filling := r.Source != "" && own.InSync
	switch {
	case s.Keeping:
		w.Closed = true
		return w, true
	case r.Deleted || own.Dropped:
		w.Delete = true
		return w, true
	case own.Failed != "", filling && !s.SourceHere && !s.Status.Open:
		w.Closed = true
		return w, true
	case filling:
		w.Source = r.Source
	}
	w.Size, w.Record, w.Blank, w.Scrub, w.Used = r.Size, ForProtocol(r), r.Blank, r.Scrub, r.UsedBy == own.ID
	w.Repair = Holds(r, s.Host, s.Alive) && r.NeedsRepair(s.Alive)
	if r.Seized {
		w.Heir = protocol.CopyID(r.UsedBy)
	}
	return w, true
}

// Amend writes into the record what the program says. With retry, a copy that has failed and that the volume cannot do without is tried again.
func (s Situation) Amend(retry bool, now time.Time) {
	r, status := s.Record, s.Status
	own := r.On(s.Host)
	if own == nil || r.Unsure {
		return
	}
	if r.UsedBy == own.ID && status.Device == "" && !status.Handing && !s.Attaching {
		r.Release()
	}
	if retry && own.InSync && status.Failed == "" {
		own.Failed, own.FailedAt = "", time.Time{}
	}
	switch {
	case uint32(status.Copy) != own.ID:
	case status.Gone:
		r.Remove(own.ID)
	case status.Failed != "" && own.Failed == "":
		r.Fail(own, status.Failed, now)
	case own.Failed == control.DiskFull || own.Failed == control.DiskHung:
		if !status.Open && status.Stalled == "" { // it was closed, and its disk has recovered; no write was lost
			own.Retry()
		}
	case status.Open && status.Stalled != "" && own.Failed == "" && r.HasStandby(own, s.Alive):
		r.Fail(own, status.Stalled, now)
	case status.Open:
		own.Full, own.Hung, own.Mended, own.Lost = status.Full, status.Stalled == control.DiskHung, status.Mended, status.Lost
		own.Unlinked = status.Stalled == control.FilesDeleted
		if r.Scrub != 0 { // otherwise nobody asks, and a new volume is spared a change while it is being taken
			own.Scrubbed = status.Scrubbed
		}
		if r.Source != "" && own.InSync {
			r.Source, r.Taken = "", cmp.Or(status.Marked, now).UTC()
		}
		if r.Primary == own.ID && r.NeedsRepair(s.Alive) && status.Lacking > 0 {
			r.Lacking = status.Lacking
		}
	}
}

// Found is what a host says of its copy to a record that is from the past.
func Found(host, node string, id protocol.CopyID, has protocol.Version, siblings []protocol.CopyID) replvol.Member {
	m := replvol.Member{ID: uint32(id), Host: host, Node: node, Has: []uint64{uint64(has.Epoch), has.Written}}
	for _, sibling := range siblings {
		m.Knows = append(m.Knows, uint32(sibling))
	}
	return m
}
