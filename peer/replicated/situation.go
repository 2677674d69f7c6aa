package replicated

import (
	"cmp"
	"reflect"
	"time"

	"shoal/placement/copies"
	"shoal/runtime/copies/control"
	"shoal/runtime/copies/protocol"
)

// situation is all that decides about a host's copy of a volume. Its methods are pure.
type situation struct {
	host   string
	record *copies.Record // nil if there is none
	status control.Status
	alive  func(*copies.Member) bool
	// attaching says that the driver waits for the volume; sourceHere that the volume which this one is filled from can be had here.
	attaching, sourceHere bool
}

// forProtocol is what the protocol knows of a record.
func forProtocol(r *copies.Record) protocol.Record {
	p := protocol.Record{Revision: r.Revision, Epoch: protocol.Epoch(r.Epoch), Primary: protocol.CopyID(r.Primary)}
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

func holds(r *copies.Record, host string, alive func(*copies.Member) bool) bool {
	holder := r.Holder(alive)
	return holder != nil && holder.Host == host
}

// want is what the program is told; false if there is nothing to say.
func (s situation) want() (control.Want, bool) {
	r := s.record
	var own *copies.Member
	if r != nil && !r.Unsure {
		own = r.On(s.host)
	}
	if own == nil {
		return control.Want{Copy: s.status.Copy, Closed: true}, s.status.Open
	}
	w := control.Want{Copy: protocol.CopyID(own.ID)}
	filling := r.Source != "" && own.InSync
	switch {
	case r.Deleted || own.Dropped:
		w.Delete = true
		return w, true
	case own.Failed != "", filling && !s.sourceHere && !s.status.Open:
		w.Closed = true
		return w, true
	case filling:
		w.Source = r.Source
	}
	w.Size, w.Record, w.Blank, w.Scrub, w.Used = r.Size, forProtocol(r), r.Blank, r.Scrub, r.UsedBy == own.ID
	w.Repair = holds(r, s.host, s.alive) && r.NeedsRepair(s.alive)
	if r.Seized {
		w.Heir = protocol.CopyID(r.UsedBy)
	}
	return w, true
}

func sameWant(a, b *control.Want) bool { return reflect.DeepEqual(a, b) }

// amend writes into the record what the program says. With retry, a copy that has failed and that the volume cannot do without is tried again.
func (s situation) amend(retry bool, now time.Time) {
	r, status := s.record, s.status
	own := r.On(s.host)
	if own == nil || r.Unsure {
		return
	}
	if r.UsedBy == own.ID && status.Device == "" && !status.Handing && !s.attaching {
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
	case status.Open:
		own.Full, own.Mended, own.Lost = status.Full, status.Mended, status.Lost
		if r.Scrub != 0 { // otherwise nobody asks, and a new volume is spared a change while it is being taken
			own.Scrubbed = status.Scrubbed
		}
		if r.Source != "" && own.InSync {
			r.Source, r.Taken = "", cmp.Or(status.Marked, now).UTC()
		}
		if r.Primary == own.ID && r.NeedsRepair(s.alive) && status.Lacking > 0 {
			r.Lacking = status.Lacking
		}
	}
}
