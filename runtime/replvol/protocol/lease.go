package protocol

import "time"

// A lease lasts 2 s, and clock rates are assumed to be off by at most 10%. So the attachment is frozen 1.8 s after the primary sent
// the renewal, by the primary's clock. The granting replica waits 2.2 s from the renewal's arrival, by its own clock (rule 14).
const (
	grantFor    = 2200 * time.Millisecond
	freezeAfter = 1500 * time.Millisecond
	pingEvery   = 400 * time.Millisecond

	// FreezeWithin is the time that the driver has from the [Ready.Wake] that yields Freeze until the attachment's pods are frozen.
	FreezeWithin = 300 * time.Millisecond
)

// grantsLease reports whether a request or response renews the lease. A candidate's flush does not: its version is from an earlier epoch.
func grantsLease(m *Message) bool {
	return m.Kind == MsgPong || (m.Kind == MsgFlush || m.Kind == MsgFlushed) && m.Version.Epoch == m.Epoch
}

func (v *Volume) grant() { v.granted = v.now + grantFor }

// unbound reports whether no other replica holds a lease granted by this replica.
func (v *Volume) unbound() bool { return v.state.Promised.Owner() == v.id || v.due(v.granted) }

func (v *Volume) ping(f *follower) {
	if f.progress >= resyncing && v.due(f.pingAt) {
		f.pingAt = v.after(pingEvery - v.now%pingEvery) // aligned across all volumes, so that the node wakes up only once
		// The ping is urgent: the lease must not wait for queued writes.
		v.post(MsgPing, f.id, v.epoch, f.session, 0).Asked = v.now
	}
}

// guard lets the attachment run only while it has a lease from every replica that could become the primary (rule 13).
func (v *Volume) guard() {
	for i := range v.followers {
		if f := &v.followers[i]; f.counts() && v.due(f.lease) {
			v.freeze()
			return
		}
	}
	switch {
	case v.attachment == absent:
		v.attachment, v.wanted = running, false
		v.out.Events = append(v.out.Events, Appear)
	case v.attachment == frozen && v.readSince(v.thawMark): // rule 16
		v.attachment = running
		v.out.Events = append(v.out.Events, Thaw)
	}
}

func (v *Volume) freeze() {
	v.thawMark = v.asked
	if v.attachment == running {
		v.attachment = frozen
		v.out.Events = append(v.out.Events, Freeze)
	}
}
