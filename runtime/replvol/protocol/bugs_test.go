package protocol

// when inserts a statement before a piece of code. The statement runs only while the bug is active.
func when(file, before, statement string) edit {
	return edit{file, before, "if BUG {\n" + statement + "\n}\n" + before}
}

// unless skips a statement while the bug is active.
func unless(file, statement string) edit {
	return edit{file, statement, "if !BUG {\n" + statement + "\n}"}
}

// never and always force a condition, or a part of one, to false or true while the bug is active.
func never(file, condition string) edit {
	return edit{file, condition, "(!BUG && (" + condition + "))"}
}
func always(file, condition string) edit {
	return edit{file, condition, "(BUG || (" + condition + "))"}
}

func by(edits ...edit) []edit { return edits }

var bugs = []bug{
	{rule: 1, name: "a copy answers a flush that it has not synced", seed: 0, edits: by(
		edit{"replica.go", "v.sync(m.Version, m.Firm)", "if BUG { v.state.Has = m.Version; v.save() } else { v.sync(m.Version, m.Firm) }"})},
	{rule: 1, name: "a copy in sync is not waited for while its line is down", seed: 10, edits: by(
		edit{"primary.go", "(f.counts() || f.progress == equal)", "(!BUG && f.counts() || f.progress == equal)"})},
	{rule: 1, name: "a copy notes what it has too early", seed: 16742, edits: by(
		when("image.go", "v.issue(OpSync, 0)", "v.state.Has = has; v.save()"))},
	{rule: 2, name: "a copy is given up before raft knows", seed: 48, edits: by(
		when("primary.go", "v.propose(inSync)", "for i := range v.followers { f := &v.followers[i]; f.inSync = f.inSync && v.belongs(f) }"))},
	{rule: 2, name: "an answer of raft that got lost is a yes", seed: 260, edits: by(
		when("primary.go", "inSync := []CopyID{v.id}",
			"for i := range v.followers { f := &v.followers[i]; f.inSync = f.inSync && (v.answered == v.asked || v.belongs(f)) }"))},
	{rule: 3, name: "who joins is waited for only when the record says so", seed: 233, edits: by(
		edit{"primary.go", "&& f.acked.Less(commit)", "&& (!BUG || f.inSync) && f.acked.Less(commit)"})},
	{rule: 3, name: "a copy joins that lacks what was acknowledged during its resync", seed: 2304, edits: by(
		never("primary.go", "f.acked.Less(v.commit)"))},
	{rule: 4, name: "a copy that is not in sync takes the volume", seed: 24, edits: by(
		never("candidate.go", "!v.record.inSync(v.id)"), always("candidate.go", "v.record.Revision == 0"))},
	{rule: 5, name: "a copy follows a lower epoch than it has promised", seed: 176, edits: by(
		never("message.go", "m.Epoch < v.state.Promised"))},
	{rule: 5, name: "a restart forgets the promise", story: oldPrimaryMeetsARestartedCopy, edits: by(
		when("volume.go", "if s.Attachment {", "v.state.Promised = Epoch(v.state.Promised.Owner())"))},
	{rule: 5, name: "a promise leaves the primary beside the copy alone", seed: 2813, edits: by(
		unless("replica.go", "v.depose()"))},
	{rule: 6, name: "a move does not begin from the copy that is furthest", story: givenUpCopyTakesLater, edits: by(
		never("candidate.go", "furthest.Less(f.has)"))},
	{rule: 7, name: "a move counts copies that it has not made equal", seed: 45, edits: by(
		when("candidate.go", "v.resync(f, v.state.Has)", "if f.progress == promised { f.progress, f.todo = resyncing, nil }"))},
	{rule: 8, name: "the volume appears before all in sync have answered", seed: 2552, edits: by(
		when("primary.go", "if v.commit.Epoch != v.epoch {",
			"if v.attachment == absent && v.synced.Epoch == v.epoch {\n"+
				"v.attachment, v.wanted = running, false; v.out.Events = append(v.out.Events, Appear) }"))},
	{rule: 9, name: "who takes a volume does not sync its copy", seed: 99, edits: by(
		edit{"primary.go", "v.sync(v.version, firm)",
			"if BUG && v.version.Written == 0 { v.state.Has = v.version; v.save() } else { v.sync(v.version, firm) }"})},
	{rule: 10, name: "what is dirty keeps its version", seed: 298, edits: by(
		unless("candidate.go", "v.write(x, 0, nil, Version{Epoch: v.epoch}, true)"))},
	{rule: 11, name: "an attempt that fails has raised what copies say they have", seed: 1947, edits: by(
		when("candidate.go", "v.stage = pushing", "v.sync(Version{Epoch: v.epoch}, true)"))},
	{rule: 11, name: "two copies use one epoch", seed: 2670, edits: by(
		when("candidate.go", "v.promise(v.epoch)", "v.epoch -= Epoch(v.id)"), never("message.go", "m.Epoch.Owner() != m.From"))},
	{rule: 12, name: "a copy that returns does not say where it was written last", seed: 257, edits: by(
		when("resync.go", "f.progress, f.todo = resyncing,", "f.todo = nil"))},
	{rule: 12, name: "an extent is written before it is listed as dirty", seed: 1763, edits: by(
		edit{"image.go", "x)\n\t\tv.saveDirty()", "x)\nif BUG { defer v.saveDirty() } else { v.saveDirty() }"})},
	{rule: 12, name: "extents are cleaned that not all in sync have", seed: 526, edits: by(
		edit{"primary.go", "v.commit.Less(upTo) { //", "v.commit.Less(upTo) && (!BUG || v.releasing) { //"})},
	{rule: 12, name: "a cleaned extent stays in the dirty set, and is not listed again", seed: 48, edits: by(
		unless("image.go", "v.dirty.Remove(x)"))},
	{rule: 12, name: "a long dirty list is cleaned beyond the commit", seed: 3474, edits: by(
		when("primary.go", "v.settle(upTo)", "commit := v.commit; v.commit = v.version; v.settle(v.version); v.commit = commit"))},
	{rule: 13, name: "an attachment runs without a lease", seed: 255, edits: by(
		never("lease.go", "v.due(f.lease)"))},
	{rule: 13, name: "a copy takes the volume while its lease lasts", seed: 177, edits: by(
		always("lease.go", "v.due(v.granted)"))},
	{rule: 13, name: "an attachment runs on while its primary takes the volume again", story: primaryIsCutOffWhileItTakesAgain, edits: by(
		unless("candidate.go", "v.freeze()\n\tv.attempt = attempt{}"), when("candidate.go", "v.takeAt = max(", "v.attempt = attempt{}"),
		edit{"primary.go", "v.freeze()", "if !BUG { v.freeze() }"})},
	{rule: 14, name: "a lease is counted from the answer", story: lastLeaseComesLate, edits: by(
		when("follower.go", "f.lease = max(", "m.Asked = v.now"))},
	{rule: 14, name: "a lease leaves no room for the rates of clocks", seed: 6592, edits: by(
		edit{"lease.go", "v.now + grantFor }", "v.now + grantFor; if BUG { v.granted = v.now + freezeAfter + FreezeWithin } }"})},
	{rule: 14, name: "a lease leaves no time to freeze", seed: 8520, edits: by(
		when("follower.go", "f.lease = max(", "m.Asked += FreezeWithin"))},
	{rule: 15, name: "a restart forgets the lease", seed: 344, edits: by(
		unless("volume.go", "v.grant()"))},
	{rule: 16, name: "an attachment is thawed without a look at the record", story: recordChangesBehindAFrozenAttachment, edits: by(
		always("lease.go", "v.readSince(v.thawMark)"))},
	{rule: 17, name: "a session goes on after a gap", seed: 11, edits: by(
		never("replica.go", "m.Seq != s.received"))},
	{rule: 18, name: "a write overtakes the resync of its extent", seed: 385, edits: by(
		never("attachment.go", "slices.Contains(v.outgoing.all(), r.extent)"))},
	{rule: 19, name: "a half-made copy is flushed", seed: 13, edits: by(
		edit{"primary.go", "f.progress >= sealed", "f.progress >= sealed || BUG && f.progress == resyncing"})},
	{rule: 19, name: "a half-made copy cleans where it went astray", story: resyncBreaksAfterCleaning, edits: by(
		edit{"replica.go", "case v.session.equal,", "case BUG || v.session.equal,"})},
	{rule: 20, name: "a proposal is forgotten that may still take effect", seed: 2644, edits: by(
		when("primary.go", "differs := false", "for i := range v.followers { f := &v.followers[i]; f.proposed = f.proposed && !v.mayAsk() }"))},
	{rule: 21, name: "an attachment stays though another copy has had the volume", story: volumeMovesWhileAProgramRestarts, edits: by(
		always("candidate.go", "f.has.Epoch.Owner() == v.id"))},
	{rule: 22, name: "a volume is handed over without a flush", seed: 70, edits: by(
		never("attachment.go", "!v.settle(v.version)"))},
	{rule: 23, name: "a flush that was under way is committed without a copy that is given up", story: givenUpCopyTakesAtOnce, edits: by(
		never("primary.go", "commit.Less(v.barrier)"))},
	{rule: 23, name: "those in sync do not save that they are further than one that was given up", story: givenUpCopyTakesLater, edits: by(
		unless("primary.go", "v.exposed = v.version"))},
	{rule: 24, name: "a checkpoint is saved before its extents are durable", seed: 1353, edits: by(
		unless("replica.go", "v.issue(OpSync, 0)"))},
	{rule: 24, name: "a checkpoint covers extents that are still under way", seed: 755, edits: by(
		never("resync.go", "f.underWay() > 0"))},
	{rule: 24, name: "a resumed resync skips what was written since the checkpoint", seed: 99, edits: by(
		when("resync.go", "return c.Version\n\t}\n\treturn has", "return Version{Epoch: 1 << 62}"))},
	{rule: 24, name: "an extent below the checkpoint is marked clean by the older Has", story: resyncResumesPastATornExtent, edits: by(
		when("replica.go", "switch has := v.state.Resume", "if !v.session.equal && x < v.state.Resume.Below { x = extents }"))},
	{rule: 25, name: "a dirty extent counts as equal whatever its digest", seed: 8, edits: by(
		always("replica.go", "bytes.Equal(c.digest, digest(data))"))},
	{rule: 25, name: "a resync ends before all digests are answered", seed: 11, edits: by(
		edit{"resync.go", "&& f.underWay() == 0", "&& (f.underWay() == 0 || BUG && f.reading == 0)"})},
	{rule: 26, name: "promises and firm flushes are saved lazily", seed: 2435, edits: by(
		edit{"image.go", "v.saveOp().Lazy = false", "v.saveOp().Lazy = BUG"})},
	{rule: 26, name: "an extent outside the intent set is listed lazily", seed: 169, edits: by(
		never("intent.go", "!s.durable.Has(x)"))},
	{rule: 26, name: "a dirty extent is dropped with its region", seed: 279, edits: by(
		never("intent.go", "!listed"))},
	{rule: 26, name: "a dropped region still counts as durable", seed: 501, edits: by(
		when("intent.go", "s.durable = NewExtentSet(list)", "for _, x := range list { s.durable.Add(x) }; return"))},
	{rule: 26, name: "a region is dropped before the versions of its extents are durable", seed: 122, edits: by(
		never("intent.go", "!s.durable.Within(NewExtentSet(list))"))},
	{rule: 27, name: "a flush that was under way is answered with too few replicas in sync", seed: 82, edits: by(
		edit{"primary.go", "for writable &&", "for (BUG || writable) &&"})},
	{rule: 28, name: "a replica that was left out joins without the rest of its comparison", seed: 1100, edits: by(
		when("candidate.go", "v.stage = claiming", "for i := range v.followers { v.followers[i].todo = nil }"))},
	{rule: 28, name: "a candidate that has stopped pulling writes to others before it has won", story: givenUpCopyStopsPulling, edits: by(
		when("candidate.go", "v.disconnect(f, 0)\n\t\tv.source = nil",
			"v.source, v.config.MaxCompare = nil, 0; v.invite(f); v.stamp(); return"))},
	{rule: 28, name: "a candidate that has lost writes stops pulling from a replica that kept its power", story: diskLiesBesideASurvivor, edits: by(
		always("replica.go", "v.hasLags"))},
	{rule: 28, name: "a candidate whose disk is an old copy stops pulling", story: oldDiskMeetsABlackout, edits: by(
		never("replica.go", "v.hasCleanBeyond(c.version)"))},
	{rule: 29, name: "a write that was sent counts as written here", seed: 1357, edits: by(
		when("recent.go", "if shared < ", "shared = position.Written"))},
	{rule: 29, name: "a write that was written here counts as received", seed: 4430, edits: by(
		when("recent.go", "for _, w := range v.recent", "shared = v.recent[len(v.recent)-1].InImage"))},
	{rule: 29, name: "notes are used that do not reach back far enough", seed: 1089, edits: by(
		never("recent.go", "shared < v.recent[0].After.Written"))},
	{rule: 29, name: "notes are used after a server has run that kept none", story: serverWithoutNotesRunsBetween, edits: by(
		never("recent.go", "w.After.Epoch != promised"))},
	{rule: 29, name: "notes are used after further writes", seed: 312, edits: by(
		unless("image.go", "v.recent = nil"))},
	{rule: 29, name: "a position of another epoch is used", seed: 165, edits: by(
		never("recent.go", "position.Epoch != v.recent[0].After.Epoch"))},
	{rule: 29, name: "a partly resynced replica has a position", seed: 2868, edits: by(
		always("recent.go", "v.session.equal"))},
	{rule: 29, name: "a position outlasts a change of the image", story: failedCandidateRunsBetween, edits: by(
		unless("image.go", "v.position = Version{}"))},
}
