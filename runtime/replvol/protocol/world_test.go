package protocol

import (
	"fmt"
	"math/bits"
	"time"
)

// The volume is tiny, so that operations collide often. A block is one byte, and every write has a higher value than all earlier ones.
const (
	extents    = 4
	extentSize = 2
	blocks     = extents * extentSize
	ms         = time.Millisecond
)

// dice is the wyrand generator, so that a run depends only on its seed.
type dice uint64

func (d *dice) below(n int) int {
	*d += 0xa0761d6478bd642f
	hi, lo := bits.Mul64(uint64(*d), uint64(*d)^0xe7037ed1a0b428db)
	r, _ := bits.Mul64(hi^lo, uint64(n))
	return int(r)
}

func (d *dice) oneIn(n int) bool { return n > 0 && d.below(n) == 0 }

func (d *dice) upTo(limit time.Duration) time.Duration {
	return time.Duration(1+d.below(int(limit/time.Microsecond))) * time.Microsecond
}

func pick[T any](d *dice, of ...T) T { return of[d.below(len(of))] }

type eventKind uint8

const (
	arrives     eventKind = iota // a message
	diskDone                     // the oldest operation
	applied                      // a request, in raft
	answered                     // raft's response, at the host
	watched                      // a record
	unreachable                  // a hint
	attachmentActs
	starts // the server
	operatorLooks
	givenUp // a replica with a hung disk is closed
)

type event struct {
	at   time.Duration
	kind eventKind
	host uint8
	life uint16 // incarnation of the server that the event is for
	arg  int32
}

// call is a request on its way to raft and back.
type call struct {
	Request
	answer Record
}

// host is a machine with one replica, and the driver of its Volume.
type host struct {
	index      int
	id         CopyID
	volume     *Volume // nil while the server is down
	life       uint16
	disk       disk
	attachment *attachment // that the driver serves
	wants      bool
	noNotes    bool         // its server cannot use the notes of recent writes
	peak       [blocks]byte // the highest values that were ever durable on this host

	rate       time.Duration // of its clock, in percent
	wake       time.Duration // by the world's clock
	wakeLocal  time.Duration
	cutUntil   [3]time.Duration // until then, its messages to each host are lost
	lastArrive [3]time.Duration
	noRaft     time.Duration // raft is unreachable until then
}

// world simulates the hosts, the network and raft under one virtual clock.
type world struct {
	dice
	faultProfile
	now     time.Duration
	steps   int
	config  Config
	notes   int // how many recent writes a host keeps
	hosts   []host
	events  []event // the latest first
	flying  []Message
	free    []int32 // unused indices of flying
	calls   []call
	records []Record // all revisions, the current one last
	history
	failure string
	counts  *counts
	trace   func(format string, args ...any)

	intercept func(*Message) (delay time.Duration)
}

// reset initializes a healthy world from a seed. It reuses the previous run's memory.
func (w *world) reset(seed uint64) {
	*w = world{
		dice: dice(seed * 0x9e3779b97f4a7c15), counts: w.counts, trace: w.trace, hosts: w.hosts, history: history{attachments: w.attachments[:0]},
		events: w.events[:0], flying: w.flying[:0], free: w.free[:0], calls: w.calls[:0], records: w.records[:0],
	}
	if w.hosts == nil {
		w.hosts, w.attachments = make([]host, 3), make([]attachment, 0, 255)
	}
	w.hosts = w.hosts[:2+seed%2]
	w.config = Config{
		ExtentSize: extentSize, MaxDirty: 1 + w.below(extents), Backlog: pick(&w.dice, 3, 8, 64), Window: 1 + w.below(3),
		Pace: pick(&w.dice, 0, 5*ms, 200*ms), CleanAfter: pick(&w.dice, 20*ms, 300*ms, 5000*ms), Probation: pick(&w.dice, 0, 5000*ms),
		CheckpointEvery: pick(&w.dice, 1, 1, 300*ms),
	}
	w.faultProfile = faultProfile{latency: ms, diskTime: ms}
	w.notes = blocks
	var ids []CopyID
	for i := range w.hosts {
		h := &w.hosts[i]
		*h = host{index: i, id: CopyID(i + 1), rate: 100, wake: Never, disk: disk{ops: queue[Op]{items: h.disk.ops.items[:0]}}}
		ids = append(ids, h.id)
	}
	w.records = append(w.records, Record{Revision: 1, InSync: ids, Copies: ids})
}

func (w *world) record() *Record { return &w.records[len(w.records)-1] }

func (w *world) hostOf(id CopyID) *host { return &w.hosts[(id-1)%3] }

func (w *world) clock(h *host) time.Duration { return w.now * h.rate / 100 }

func (w *world) fail(checker, format string, args ...any) {
	if w.failure == "" {
		w.failure = fmt.Sprintf("%s: at %s, %s", checker, w.now, fmt.Sprintf(format, args...))
	}
}

func (w *world) schedule(in time.Duration, kind eventKind, h *host, arg int) {
	e := event{at: w.now + in, kind: kind, host: uint8(h.index), life: h.life, arg: int32(arg)}
	w.events = append(w.events, e)
	i := len(w.events) - 1
	for ; i > 0 && w.events[i-1].at <= e.at; i-- {
		w.events[i] = w.events[i-1]
	}
	w.events[i] = e
}

// step processes the next event or timer, and reports whether there was one before limit.
func (w *world) step(limit time.Duration) bool {
	next, sleeper := Never, (*host)(nil)
	if n := len(w.events); n > 0 {
		next = w.events[n-1].at
	}
	for i := range w.hosts {
		if h := &w.hosts[i]; h.wake < next {
			next, sleeper = h.wake, h
		}
	}
	if next >= limit {
		w.now = limit
		return false
	}
	w.now = next
	w.steps++
	if sleeper != nil {
		w.drive(sleeper)
		return true
	}
	e := w.events[len(w.events)-1]
	w.events = w.events[:len(w.events)-1]
	w.happen(e)
	return true
}

func (w *world) happen(e event) {
	h := &w.hosts[e.host]
	switch {
	case e.kind == arrives:
		w.receive(h, &w.flying[e.arg])
		w.free = append(w.free, e.arg)
	case e.kind == applied:
		w.apply(h, e)
	case e.kind == operatorLooks:
		w.operate()
	case e.kind == givenUp:
		w.closeAndRetry(h)
	case e.life != h.life:
	case e.kind == starts:
		w.start(h)
	case e.kind == attachmentActs:
		w.act(h, &w.attachments[e.arg])
	default:
		switch now := w.clock(h); e.kind {
		case diskDone:
			h.volume.Done(now, w.finishOp(h))
		case answered:
			h.volume.Answer(now, w.calls[e.arg].ID, w.calls[e.arg].answer)
		case watched:
			h.volume.Observe(now, w.records[e.arg])
		case unreachable:
			h.volume.Unreachable(now, CopyID(e.arg))
		}
		w.drive(h)
	}
}

func (w *world) start(h *host) {
	versions := h.disk.versions
	stored := Stored{ID: h.id, State: h.disk.state, Versions: versions[:], Attachment: h.attachment != nil, Exact: h.disk.exact}
	if !h.noNotes {
		stored.Recent, h.disk.recent = h.disk.recent, nil
	}
	v, err := Open(w.clock(h), w.config, stored)
	if err != nil {
		panic(err)
	}
	h.volume = v
	if w.intents != (IntentConfig{}) {
		h.disk.intents = NewIntentSet(w.intents, h.disk.durableState.Dirty)
	}
	if h.attachment != nil {
		w.repeatRequests(h)
	} else if h.wants {
		v.Take()
	}
	w.schedule(w.raftTime(), watched, h, len(w.records)-1)
	w.drive(h)
}

// drive performs the work of a host's [Volume.Ready].
func (w *world) drive(h *host) {
	now := w.clock(h)
	before := h.volume.stage
	r := h.volume.Ready(now)
	w.counts.noteShortcuts(h.volume, before)
	if !h.noNotes && len(r.Recent) > 0 {
		all := append(h.disk.recent, r.Recent...)
		h.disk.recent = all[max(len(all)-w.notes, 0):]
	}
	if w.trace != nil {
		w.traceReady(h, r)
	}
	if v := h.volume; len(r.Ops) > 0 && v.throttle.doublings > 0 && len(v.state.Dirty) > v.config.MinDirty {
		w.counts.longLists++
	}
	if r.Wake <= now {
		w.fail(progressChecker, "copy %d never sleeps", h.id)
	}
	if r.Wake != h.wakeLocal {
		h.wakeLocal = r.Wake
		h.wake = Never
		if r.Wake != Never {
			h.wake = (r.Wake*100 + h.rate - 1) / h.rate
		}
	}
	for _, id := range r.Answers {
		w.answerAttachment(h, id)
	}
	for _, e := range r.Events {
		w.attachmentEvent(h, e)
	}
	for i := range r.Ops {
		idle := h.disk.ops.empty()
		h.disk.ops.push(r.Ops[i])
		if idle {
			w.beginOp(h)
		}
	}
	for i := range r.Messages {
		w.transmit(h, &r.Messages[i])
	}
	for _, request := range r.Requests {
		if w.now >= h.noRaft && !w.oneIn(w.raftTrouble*2) {
			w.calls = append(w.calls, call{Request: request})
			w.schedule(w.raftTime(), applied, h, len(w.calls)-1)
		}
	}
}

func (w *world) traceReady(h *host, r *Ready) {
	note := func(what any) { w.trace("%12s copy %d: %T %+v", w.now, h.id, what, what) }
	for _, e := range r.Events {
		note(e)
	}
	for _, id := range r.Answers {
		note(id)
	}
	for _, op := range r.Ops {
		note(op)
	}
	for _, m := range r.Messages {
		note(m)
	}
	for _, request := range r.Requests {
		w.trace("%12s copy %d: request %d %+v", w.now, h.id, request.ID, request.Swap)
	}
}

// transmit sends a message over a simulated connection, which may lose, delay or occasionally reorder it.
func (w *world) transmit(from *host, m *Message) {
	to := w.hostOf(m.To)
	w.counts.sent[m.Kind]++
	if to.volume == nil || w.now < from.cutUntil[to.index] || w.oneIn(w.loss) {
		if w.oneIn(w.hints) {
			w.schedule(w.upTo(w.latency), unreachable, from, int(m.To))
		}
		return
	}
	in := max(w.upTo(w.latency), from.lastArrive[to.index]-w.now)
	if w.byteTime > 0 {
		in = w.slowLink(from, to, m)
	}
	if w.intercept != nil {
		in += w.intercept(m)
	}
	if w.oneIn(w.delay) {
		in += w.faultDuration()
	}
	if !m.IsUrgent() && !w.oneIn(w.delay/16) { // otherwise later messages may overtake it
		from.lastArrive[to.index] = w.now + in
	}
	place := len(w.flying)
	if n := len(w.free); n > 0 {
		place, w.free = int(w.free[n-1]), w.free[:n-1]
		w.flying[place] = *m
	} else {
		w.flying = append(w.flying, *m)
	}
	w.schedule(in, arrives, to, place)
}

// slowLink returns when a message arrives over a link that sends data at one byte per byteTime. An urgent message waits for one byte at most.
func (w *world) slowLink(from, to *host, m *Message) time.Duration {
	queued := max(from.lastArrive[to.index]-w.now, 0)
	switch {
	case m.IsUrgent():
		return min(queued, w.byteTime) + ms
	case m.Kind == MsgWrite || m.Kind == MsgExtent || m.Kind == MsgFetched:
		return queued + time.Duration(len(m.Data))*w.byteTime
	default:
		return max(queued, ms)
	}
}

func (w *world) receive(h *host, m *Message) {
	if h.volume == nil || m.To != h.id {
		return
	}
	if err := h.volume.Step(w.clock(h), m); err != nil {
		w.fail(progressChecker, "%v", err)
	}
	delicate := m.Kind == MsgPromise || m.Kind == MsgExtent || m.Kind == MsgFetched || m.Kind > MsgReset
	w.drive(h)
	if delicate && w.oneIn(w.ambush) {
		w.injectFault()
	}
}

// apply executes a raft request, which takes effect even if its sender has crashed.
func (w *world) apply(h *host, e event) {
	c := &w.calls[e.arg]
	if c.Swap != nil && c.Swap.Revision == w.record().Revision {
		w.writeRecord(*c.Swap)
	}
	if e.life == h.life && w.now >= h.noRaft && !w.oneIn(w.raftTrouble) {
		c.answer = *w.record()
		w.schedule(w.raftTime(), answered, h, int(e.arg))
	}
}

func (w *world) writeRecord(r Record) {
	old := w.record()
	w.counts.noteRecord(old, &r)
	r.Revision = old.Revision + 1
	w.records = append(w.records, r)
	if w.trace != nil {
		w.trace("%12s %+v", w.now, r)
	}
	w.checkAcknowledged()
	for i := range w.hosts {
		if h := &w.hosts[i]; h.volume != nil {
			w.schedule(max(h.noRaft-w.now, 0)+w.raftTime()+w.watchLag, watched, h, len(w.records)-1)
		}
	}
}
