package history

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// change is one change of one object that is known to have happened.
type change struct {
	Object
	deleted bool
	// seen is when a client first learned of the change.
	seen time.Duration
	// writer is the operation that caused the change, or nil if it is unknown.
	writer *Operation
}

// firstRead is an object version, with the time at which a read first returned it.
type firstRead struct {
	Object
	seen time.Duration
}

// changeLog holds the known changes in revision order: the acknowledged writes and everything that a watch delivered.
type changeLog struct {
	changes []change
	// keys are the indexes of each key's changes.
	keys map[string][]int
	// attempts maps a value to the create or update that wrote it, and values maps it to the index of its change.
	attempts map[string]*Operation
	values   map[string]int
	// shown holds, by value, the objects that reads returned from writes of unknown outcome.
	shown map[string]firstRead
	// deletions maps a UID to its acknowledged deletion, and removed to the index of the change that deleted it.
	deletions map[string]*Operation
	removed   map[string]int
	// uncertain are the keys that may have changes missing from the log: writes of unknown outcome, or deletions without an event.
	uncertain map[string]bool
	// begun is the time of the first attempt to write each key.
	begun map[string]time.Duration

	groups map[string]*group
	h      *History
}

// newLog builds the change log, and returns the contradictions that it finds on the way.
func newLog(h *History) (*changeLog, []Violation) {
	l := &changeLog{
		keys: map[string][]int{}, attempts: map[string]*Operation{}, values: map[string]int{}, deletions: map[string]*Operation{},
		shown: map[string]firstRead{}, removed: map[string]int{}, uncertain: map[string]bool{}, begun: map[string]time.Duration{},
		groups: map[string]*group{}, h: h,
	}
	var found []Violation
	for i := range h.Operations {
		op := &h.Operations[i]
		if first, known := l.begun[op.Key]; op.writes() && (!known || op.Invoke < first) {
			l.begun[op.Key] = op.Invoke
		}
		if op.Kind == Create || op.Kind == Update {
			l.attempts[op.Value] = op
		}
		if op.Kind == Delete && op.Outcome == OK && op.Deleted != "" {
			l.deletions[op.Deleted] = op
		}
	}
	l.indexReads()
	collector := collector{changeLog: l, at: map[int64]int{}}
	collector.collect(h)
	found = append(found, collector.found...)
	slices.SortStableFunc(l.changes, func(a, b change) int { return cmp.Compare(a.Revision, b.Revision) })
	for i := range l.changes {
		found = append(found, l.index(i)...)
	}
	for i := range h.Operations {
		if op := &h.Operations[i]; op.writes() && l.hidden(op) {
			l.uncertain[op.Key] = true
		}
	}
	return l, found
}

// indexReads records the writes of unknown outcome that reads have revealed.
func (l *changeLog) indexReads() {
	show := func(o Object, at time.Duration) {
		if writer := l.attempts[o.Value]; writer == nil || writer.Outcome != Unknown {
			return
		}
		if first, known := l.shown[o.Value]; !known || at < first.seen {
			l.shown[o.Value] = firstRead{o, at}
		}
	}
	for i := range l.h.Operations {
		op := &l.h.Operations[i]
		if op.writes() || op.Outcome != OK {
			continue
		}
		if op.Object != nil {
			show(*op.Object, op.Return)
		}
		for _, item := range op.Items {
			show(item, op.Return)
		}
	}
	for i := range l.h.Watches {
		for _, event := range l.h.Watches[i].Events {
			if event.Kind == Initial {
				show(event.Object, event.At)
			}
		}
	}
}

// hidden reports whether a write may have taken effect at an unknown revision.
func (l *changeLog) hidden(op *Operation) bool {
	switch {
	case op.Outcome == Failed:
		return false
	case op.Kind != Delete:
		_, known := l.values[op.Value]
		return !known
	case op.Outcome == OK && op.Deleted != "":
		_, known := l.removed[op.Deleted]
		return !known
	default:
		return true
	}
}

// index adds a change to the indexes and checks the change against its writer. It must be called in revision order.
func (l *changeLog) index(i int) []Violation {
	c := &l.changes[i]
	l.keys[c.Key] = append(l.keys[c.Key], i)
	if c.deleted {
		if first, twice := l.removed[c.UID]; twice && c.UID != "" {
			return []Violation{l.contradiction(CheckUnique, c, "it was deleted at %d and again at %d", l.changes[first].Revision, c.Revision)}
		}
		l.removed[c.UID] = i
		c.writer = l.deletions[c.UID]
		return nil
	}
	if first, twice := l.values[c.Value]; twice {
		return []Violation{l.contradiction(CheckUnique, c, "%q was written once and took effect twice, at %d and at %d", c.Value, l.changes[first].Revision, c.Revision)}
	}
	l.values[c.Value] = i
	c.writer = l.attempts[c.Value]
	switch {
	case c.writer == nil:
		return []Violation{l.contradiction(CheckReads, c, "%q at %d was written by nobody", c.Value, c.Revision)}
	case c.writer.Key != c.Key:
		return []Violation{l.contradiction(CheckReads, c, "%q at %d was written to %s", c.Value, c.Revision, c.writer.Key)}
	case c.writer.Outcome == Failed:
		return []Violation{l.contradiction(CheckLinearizable, c, "%s was refused (%s), but took effect at %d", describe(c.writer), c.writer.Error, c.Revision)}
	}
	return nil
}

func (l *changeLog) contradiction(checker string, c *change, format string, args ...any) Violation {
	v := Violation{Checker: checker, At: c.seen, Key: c.Key, Message: fmt.Sprintf(format, args...)}
	if c.writer != nil {
		v.Operations = []int{c.writer.ID}
	}
	return v
}

// collector merges several observations of the same change.
type collector struct {
	*changeLog
	at    map[int64]int
	found []Violation
}

func (c *collector) collect(h *History) {
	for i := range h.Operations {
		op := &h.Operations[i]
		if (op.Kind == Create || op.Kind == Update) && op.Outcome == OK && op.Object != nil {
			c.add(change{Object: *op.Object, seen: op.Return}, op.ID, -1)
		}
	}
	for i := range h.Watches {
		w := &h.Watches[i]
		for j := range w.Events {
			if event := &w.Events[j]; event.change() {
				c.add(change{Object: event.Object, deleted: event.Kind == Deleted, seen: event.At}, -1, w.ID)
			}
		}
	}
}

// add merges a change with the one known at its revision. Two different changes at one revision are a violation.
func (c *collector) add(next change, operation, watch int) {
	known, ok := c.at[next.Revision]
	if !ok {
		c.at[next.Revision] = len(c.changes)
		c.changes = append(c.changes, next)
		return
	}
	have := &c.changes[known]
	same := have.Key == next.Key && have.deleted == next.deleted && have.UID == next.UID && (have.deleted || have.Value == next.Value)
	have.seen = min(have.seen, next.seen)
	if same {
		return
	}
	v := Violation{Checker: CheckUnique, At: next.seen, Key: next.Key,
		Message: fmt.Sprintf("revision %d is %s and also %s", next.Revision, have, &next)}
	if operation >= 0 {
		v.Operations = []int{operation}
	}
	if watch >= 0 {
		v.Watches = []int{watch}
	}
	c.found = append(c.found, v)
}

func (c *change) String() string {
	if c.deleted {
		return fmt.Sprintf("the deletion of %s (%s)", c.Key, c.UID)
	}
	return fmt.Sprintf("%s = %q (%s)", c.Key, c.Value, c.UID)
}

// at returns the object's last change at or below a revision, or nil if there is none. certain means that no unknown change can lie between that
// change and the revision.
func (l *changeLog) at(key string, revision int64) (last *change, certain bool) {
	indexes := l.keys[key]
	n, _ := slices.BinarySearchFunc(indexes, revision+1, func(i int, r int64) int { return cmp.Compare(l.changes[i].Revision, r) })
	var from int64
	if n > 0 {
		last = &l.changes[indexes[n-1]]
		from = last.Revision
	}
	if !l.uncertain[key] {
		return last, true
	}
	g := l.group(groupOf(key))
	if from == 0 && len(g.covered) > 0 {
		// There is no earlier known change, and nothing was written before the recording began.
		from = min(revision, max(before(g.passed, l.begun[key]), g.covered[0].after))
	}
	return last, g.covers(from, revision)
}

// next returns the object's first change after a revision, or nil.
func (l *changeLog) next(key string, revision int64) *change {
	indexes := l.keys[key]
	n, _ := slices.BinarySearchFunc(indexes, revision+1, func(i int, r int64) int { return cmp.Compare(l.changes[i].Revision, r) })
	if n == len(indexes) {
		return nil
	}
	return &l.changes[indexes[n]]
}

// keysBelow returns the sorted keys with a prefix that have known changes.
func (l *changeLog) keysBelow(prefix string) []string {
	var keys []string
	for key := range maps.Keys(l.keys) {
		if strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// describe formats an operation's request.
func describe(op *Operation) string {
	text := fmt.Sprintf("%s %s", op.Kind, op.Key)
	if op.Consistency != Linearizable {
		text += " " + string(op.Consistency)
	}
	if op.Revision != 0 {
		text += fmt.Sprintf(" %d", op.Revision)
	}
	if op.Precondition != 0 {
		text += fmt.Sprintf(" if at %d", op.Precondition)
	}
	if op.Value != "" {
		text += fmt.Sprintf(" = %q", op.Value)
	}
	return text
}
