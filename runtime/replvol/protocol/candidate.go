package protocol

// Take has the replica become the primary as soon as it can: once it is in sync and no lease stands in the way. It tries until the volume has
// appeared, or until [Volume.Release]. An earlier attachment of this host must be gone.
func (v *Volume) Take() { v.wanted = true }

// HasProgress reports whether an attempt has collected its promises. From then on [Volume.Release] discards the comparison of the replicas.
func (v *Volume) HasProgress() bool { return v.stage >= pulling }

// advanceCandidate goes through as many stages as it can.
func (v *Volume) advanceCandidate() {
	for {
		before := v.stage
		for i := range v.followers {
			v.watch(&v.followers[i])
		}
		switch v.stage {
		case passive:
			if (v.wanted || v.attachment != absent) && v.due(v.takeAt) && v.unbound() && v.mayBeInSync() {
				v.stage, v.mark = reading, v.asked
			}
		case reading:
			if v.readSince(v.mark) {
				v.begin()
			}
		case promising:
			if v.done == v.issued { // or the epoch could be used again after a restart
				v.stage, v.deadline = preparing, v.after(timeout)
				for i := range v.followers {
					v.invite(&v.followers[i])
				}
			}
		case preparing:
			v.prepare()
		case pulling:
			v.pull()
		case pushing:
			v.push()
		case claiming:
			if v.done == v.issued && v.mayAsk() { // what it has pulled may be in no other replica of the claim
				v.propose(v.claim) // rule 7
			}
		}
		if v.stage == before {
			return
		}
	}
}

// mayBeInSync spares raft the reads of a replica that has to wait for a resync. An attachment must learn of its end in any case.
func (v *Volume) mayBeInSync() bool {
	return v.record.Revision == 0 || v.attachment != absent || v.record.inSync(v.id)
}

// begin promises a new epoch to the replica itself, by a record that was just read.
func (v *Volume) begin() {
	if !v.record.inSync(v.id) || !v.unbound() { // rules 4 and 13
		v.abandon()
		return
	}
	v.attempt = attempt{stage: promising, epoch: max(v.record.Epoch, v.state.Promised, v.highest).next(v.id)}
	v.promise(v.epoch)
	v.followers = make([]follower, 0, len(v.record.Copies))
	for _, id := range v.record.InSync {
		if id != v.id {
			v.followers = append(v.followers, follower{id: id, inSync: true})
		}
	}
}

// prepare waits for the promises of all in sync, or for the deadline, and finds the furthest (rule 6).
func (v *Volume) prepare() {
	if !v.due(v.deadline) {
		complete := true
		for i := range v.followers {
			f := &v.followers[i]
			if f.progress == broken && f.received > 0 && v.due(f.inviteAt) { // it has refused: its lease ends about when ours has
				v.invite(f)
			}
			complete = complete && (f.progress == promised || f.progress == broken && f.received == 0)
		}
		if !complete {
			return
		}
	}
	v.comparingSince = v.now
	furthest := v.state.Has
	for i := range v.followers {
		switch f := &v.followers[i]; {
		case f.progress != promised:
			v.disconnect(f, 0)
		case v.attachment != absent && f.has.Epoch.Owner() == v.id:
			// Its disk was faster than ours. All that the attachment was answered is here, and more than it has (rule 21).
		case furthest.Less(f.has):
			furthest, v.source = f.has, f
		}
	}
	switch {
	case v.source == nil:
		v.stamp()
	case v.attachment != absent:
		v.depose() // another replica has had the volume meanwhile
	default:
		v.stage, v.source.todo = pulling, v.differences(furthest, Checkpoint{}, v.source.todo)
	}
}

// pull takes over the content of the furthest replica.
func (v *Volume) pull() {
	f := v.source
	if f.progress == broken {
		v.abandon()
		return
	}
	if f.unclear && v.mayLeaveOut(f, 1) {
		// Only winning the record proves that this replica has all that was acknowledged. Until then it must not write to any other (rule 6).
		v.disconnect(f, 0)
		v.source = nil
		v.stamp()
		v.stage, v.claim = claiming, []CopyID{v.id}
		return
	}
	for ; len(f.todo) > 0 && f.reading+f.owed < v.config.Window && v.issued-v.done < uint64(v.config.Window); f.todo = f.todo[1:] {
		if f.extended {
			v.readFor(f, f.todo[0], true)
			continue
		}
		v.expect(f)
		v.send(f, MsgFetch).Extent = f.todo[0]
	}
	if len(f.todo) == 0 && f.reading+f.owed == 0 {
		v.source = nil
		v.sync(f.has, true)
		v.stamp()
	}
}

// stamp counts what is dirty as written in the new epoch (rule 10).
func (v *Volume) stamp() {
	for _, x := range v.state.Dirty {
		v.write(x, 0, nil, Version{Epoch: v.epoch}, true)
	}
	v.stage = pushing
}

// push makes those equal that have promised. They get no version of the new epoch to have before the record is won (rule 11).
func (v *Volume) push() {
	v.claim = append(v.claim[:0], v.id)
	for i := range v.followers {
		f := &v.followers[i]
		v.resync(f, v.state.Has)
		if f.progress == equal {
			v.claim = append(v.claim, f.id)
		}
	}
	for i := range v.followers {
		if f := &v.followers[i]; f.progress != equal && f.progress != broken && !v.mayLeaveOut(f, len(v.claim)) {
			return
		}
	}
	v.stage = claiming
}

// mayLeaveOut reports whether the candidate stops waiting for a follower, and claims the record with so many replicas (rule 28). The comparison
// then goes on as the resync of a replica that is not in sync. One that is nearly complete is worth the wait.
func (v *Volume) mayLeaveOut(f *follower, claimed int) bool {
	return v.config.MaxCompare > 0 && claimed >= v.record.MinInSync && f.remaining() > v.config.MinDirty &&
		v.due(v.comparingSince+v.config.MaxCompare)
}

// outbid takes in that another replica has promised a higher epoch. A primary goes on until it has read whether it still is one.
func (v *Volume) outbid(e Epoch) {
	if v.stage == serving && v.highest <= v.epoch {
		v.mark = v.asked
	}
	v.highest = max(v.highest, e)
	if v.stage != serving {
		v.abandon()
	}
}

// abandon ends an attempt, or the time as the primary. An attachment stays, frozen, for the next attempt.
func (v *Volume) abandon() {
	v.freeze()
	v.attempt = attempt{}
	v.takeAt = max(v.takeAt, v.after(retry))
}
