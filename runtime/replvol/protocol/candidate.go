package protocol

// Take makes the replica become the primary as soon as it is in sync and no lease prevents it. It keeps trying until Appear is
// emitted or [Volume.Release] is called. Any earlier attachment on this node must be gone.
func (v *Volume) Take() { v.wanted = true }

// HasProgress reports whether an attempt has collected its promises. From then on [Volume.Release] discards the comparison of the replicas.
func (v *Volume) HasProgress() bool { return v.stage >= pulling }

// advanceCandidate advances the election through as many stages as possible.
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
			if v.done == v.issued { // the promise must be durable, or a restart could reuse the epoch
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
			if v.done == v.issued && v.mayAsk() { // the pulled data must be durable: no other claimed replica may have them
				v.propose(v.claim) // rule 7
			}
		}
		if v.stage == before {
			return
		}
	}
}

// mayBeInSync reports whether an election is worth a raft read. A replica that waits for a resync skips the read. A replica with an
// attachment always reads, to learn whether it has lost the volume.
func (v *Volume) mayBeInSync() bool {
	return v.record.Revision == 0 || v.attachment != absent || v.record.inSync(v.id)
}

// begin starts an election from a freshly read record: the replica promises a new epoch to itself.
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

// prepare waits for the promises of all in-sync replicas, or for the deadline, and picks the most advanced replica (rule 6).
func (v *Volume) prepare() {
	if !v.due(v.deadline) {
		complete := true
		for i := range v.followers {
			f := &v.followers[i]
			if f.progress == broken && f.received > 0 && v.due(f.inviteAt) { // it refused, and the lease that it granted expires about when ours did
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
			// Its disk was ahead of ours in our own epoch. This image still has every write that the attachment saw complete, so
			// there is nothing to pull (rule 21).
		case furthest.Less(f.has):
			furthest, v.source = f.has, f
		}
	}
	switch {
	case v.source == nil:
		v.stamp()
	case v.attachment != absent:
		v.depose() // another replica has been the primary in the meantime
	default:
		v.stage, v.source.todo = pulling, v.differences(furthest, Checkpoint{}, v.source.todo)
	}
}

// pull fetches the extents that differ from the most advanced replica.
func (v *Volume) pull() {
	f := v.source
	if f.progress == broken {
		v.abandon()
		return
	}
	if f.unclear && v.mayLeaveOut(f, 1) {
		// Only winning the record proves that this replica has all acknowledged writes. Until then it must not write to any other
		// replica (rule 6).
		v.disconnect(f, 0)
		v.source = nil
		v.stamp()
		v.stage, v.claim = claiming, []CopyID{v.id}
		return
	}
	for ; len(f.todo) > 0 && f.reading+f.owed < v.config.Window && v.issued-v.done < uint64(v.config.Window); f.todo = f.todo[1:] {
		v.readFor(f, f.todo[0], true)
	}
	if len(f.todo) == 0 && f.reading+f.owed == 0 {
		v.source = nil
		v.sync(f.has, true)
		v.stamp()
	}
}

// stamp gives all dirty extents a version of the new epoch (rule 10).
func (v *Volume) stamp() {
	for _, x := range v.state.Dirty {
		v.write(x, 0, nil, Version{Epoch: v.epoch}, true)
	}
	v.stage = pushing
}

// push resyncs the followers that have promised. Their Has is not raised to the new epoch before the record is won (rule 11).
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

// mayLeaveOut reports whether the candidate may stop waiting for f, and claim the record with only the given number of replicas
// (rule 28). The comparison then continues as the resync of an out-of-sync replica. A nearly finished comparison is worth the wait.
func (v *Volume) mayLeaveOut(f *follower, claimed int) bool {
	return v.config.MaxCompare > 0 && claimed >= v.record.MinInSync && f.remaining() > v.config.MinDirty &&
		v.due(v.comparingSince+v.config.MaxCompare)
}

// outbid handles the news that another replica has promised a higher epoch. A candidate gives up. A primary keeps serving until it
// has read from raft whether it is still the primary.
func (v *Volume) outbid(e Epoch) {
	if v.stage == serving && v.highest <= v.epoch {
		v.mark = v.asked
	}
	v.highest = max(v.highest, e)
	if v.stage != serving {
		v.abandon()
	}
}

// abandon aborts an election, or steps down as the primary. An attachment stays, frozen, for the next attempt.
func (v *Volume) abandon() {
	v.freeze()
	v.attempt = attempt{}
	v.takeAt = max(v.takeAt, v.after(retry))
}
