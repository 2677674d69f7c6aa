package history

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal/consensus/store"
	"shoal/internal/order"
	"shoal/peer/state/feed"
)

// A segment's file is named after its first revision. It holds magic, whose last byte is the format version, then the blocks of the state at that
// revision, and then consecutive blocks of changes.
const (
	magic      = "SHOALPAST\x01"
	incomplete = ".new" // suffix of a file whose initial state is incomplete
)

// segment is the index of a segment's file.
type segment struct {
	path string
	Span
	blocks []block
	// fault is why the segment ends early. Such a segment is not appended to.
	fault error
	// lost has the groups that a thinned segment lacks, sorted. groups caches the result of measure.
	lost   []string
	groups map[string]int64
}

// Span is an inclusive range of revisions for which a shard's history is complete.
type Span struct {
	From store.Revision `json:"from"`
	To   store.Revision `json:"to"`
}

func (s Span) has(at store.Revision) bool { return s.From <= at && at <= s.To }

// block is a block's header with its offset in the file.
type block struct {
	head
	at int64
}

func (b block) end() int64 { return b.at + headSize + int64(b.size) }

func (s *segment) size() int64 {
	if len(s.blocks) == 0 {
		return int64(len(magic))
	}
	return s.blocks[len(s.blocks)-1].end()
}

// raw returns the uncompressed sizes of the initial state and of the changes.
func (s *segment) raw() (state, changes int64) {
	for _, b := range s.blocks {
		if b.flags&ofState != 0 {
			state += int64(b.raw)
		} else {
			changes += int64(b.raw)
		}
	}
	return state, changes
}

// beginSegment creates a segment in a directory, and writes a shard's state to it.
func beginSegment(dir string, state store.View, at store.Revision) (_ *segment, err error) {
	s := &segment{path: filepath.Join(dir, fmt.Sprintf("%019d", at)) + incomplete, Span: Span{at, at}}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	defer os.Remove(s.path)
	if err := os.WriteFile(s.path, []byte(magic), 0o600); err != nil {
		return nil, err
	}
	p := packer{head: head{flags: ofState, after: at, upTo: at}}
	if state.Valid() {
		state.Ascend(feed.Registry, func(kv store.KV) bool {
			if value, ok := archivable(kv.Key, kv.Value); ok {
				p.add(&Change{Revision: kv.Mod, Key: kv.Key, Value: value})
			}
			if len(p.blocks) > 0 {
				err, p.blocks = s.write(p.blocks), p.blocks[:0]
			}
			return err == nil
		})
	}
	p.head.flags = 0 // an empty block of changes marks the state as complete
	whole := appendBlock(appendBlock(nil, head{flags: ofState, after: at, upTo: at}, p.raw), p.head, nil)
	made := strings.TrimSuffix(s.path, incomplete)
	if err = errors.Join(err, s.write(whole)); err == nil {
		err = os.Rename(s.path, made)
	}
	s.path = made
	return s, err
}

// errNeverWritten is the fault of a segment whose initial state was lost in a power failure.
var errNeverWritten = errors.New("it was never written")

// openSegment reads the block headers of a file. Nothing is synced, so a power failure can leave a truncated or zeroed tail, which is no fault.
func openSegment(path string, from store.Revision) *segment {
	s := &segment{path: path, Span: Span{from, from - 1}}
	file, err := os.Open(path)
	if err != nil {
		s.fault = err
		return s
	}
	defer file.Close()
	size, _ := file.Seek(0, io.SeekEnd)
	b := make([]byte, headSize)
	if _, err := file.ReadAt(b[:len(magic)], 0); err != nil || !slices.Contains([]string{magic, thinnedMagic}, string(b[:len(magic)])) {
		s.fault = errors.New("it is damaged, or of a newer version")
		if zerosFrom(file, 0) {
			s.fault = errNeverWritten
		}
		return s
	}
	var blocks []block
	for at := s.size(); at+headSize <= size; at = blocks[len(blocks)-1].end() {
		var h head
		_, s.fault = file.ReadAt(b, at)
		if s.fault == nil {
			h, s.fault = readHead(b)
		}
		if s.fault != nil && zerosFrom(file, at+headSize-4) {
			s.fault = nil
			if len(blocks) > 0 && !blocks[len(blocks)-1].wholeIn(file) {
				blocks = blocks[:len(blocks)-1]
			}
			break
		}
		if s.fault != nil || (block{h, at}).end() > size {
			break
		}
		blocks = append(blocks, block{h, at})
	}
	for _, one := range blocks {
		s.note(one)
	}
	if s.fault == nil && s.To < s.From {
		s.fault = errNeverWritten
	}
	s.readLosses()
	return s
}

// zerosFrom reports whether a file has only zeros from an offset on.
func zerosFrom(file *os.File, at int64) bool {
	for b := make([]byte, 32<<10); ; at += int64(len(b)) {
		n, err := file.ReadAt(b, at)
		if bytes.Count(b[:n], []byte{0}) != n {
			return false
		}
		if err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

func (b block) wholeIn(file *os.File) bool {
	content := make([]byte, b.size)
	_, err := file.ReadAt(content, b.at+headSize)
	if err == nil {
		_, err = b.open(nil, content)
	}
	return err == nil
}

func (s *segment) note(b block) {
	s.blocks = append(s.blocks, b)
	if b.flags&ofState == 0 {
		s.To = b.upTo
	}
}

// write appends blocks after the indexed ones, and truncates the file there.
func (s *segment) write(blocks []byte) error {
	file, err := os.OpenFile(s.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(blocks, s.size())
	if err = errors.Join(err, file.Truncate(s.size()+int64(len(blocks))), file.Close()); err != nil {
		return err
	}
	for len(blocks) > 0 {
		h, err := readHead(blocks)
		if err != nil {
			return err
		}
		s.note(block{h, s.size()})
		blocks = blocks[headSize+h.size:]
	}
	return nil
}

// add appends the changes from the segment's end up to a revision.
func (s *segment) add(changes []Change, upTo store.Revision) error {
	buffer := raws.Get().(*[]byte)
	p := packer{head: head{after: s.blocks[len(s.blocks)-1].upTo}, raw: *buffer}
	for i := range changes {
		p.add(&changes[i])
	}
	p.close(upTo)
	*buffer = p.raw
	raws.Put(buffer)
	if err := s.write(p.blocks); err != nil {
		return err
	}
	return s.merge()
}

// Changes are written a few at a time, which compresses badly. So small blocks at the end are merged once there are enough of them.
const (
	smallBlock = fullBlock / 4
	manyBlocks = 256
)

func (s *segment) merge() error {
	first, size := len(s.blocks), uint32(0)
	for first > 0 && s.blocks[first-1].flags&ofState == 0 && s.blocks[first-1].raw < smallBlock && size < 3*smallBlock {
		first--
		size += s.blocks[first].raw
	}
	if size < 3*smallBlock && len(s.blocks)-first < manyBlocks {
		return nil
	}
	one := head{after: s.blocks[first].after, upTo: s.To}
	var all []byte
	err := s.read(s.blocks[first:], func(b block, raw []byte) error {
		one.flags, all = one.flags|b.flags, append(all, raw...)
		return nil
	})
	if err != nil {
		return err
	}
	s.blocks, s.To = s.blocks[:first], one.after // in case the write fails
	return s.write(appendBlock(nil, one, all))
}

// read decompresses blocks in order, into one reused buffer. An unreadable block becomes the end of the segment.
func (s *segment) read(blocks []block, take func(b block, raw []byte) error) error {
	file, failed := os.Open(s.path)
	if failed == nil {
		defer file.Close()
	}
	var content, raw []byte
	for _, b := range blocks {
		err := failed
		if err == nil {
			content = slices.Grow(content[:0], int(b.size))[:b.size]
			_, err = file.ReadAt(content, b.at+headSize)
		}
		if err == nil {
			raw, err = b.open(raw[:0], content)
		}
		if err == nil {
			err = take(b, raw)
		}
		if err != nil {
			s.fault = err
			s.To = b.after
			if b.flags&ofState != 0 {
				s.To = s.From - 1
			}
			return err
		}
	}
	return nil
}

// state returns the version of each wanted key at a revision, sorted by key.
func (s *segment) state(wanted func(key []byte) bool, at store.Revision) ([]Change, error) {
	last := slices.IndexFunc(s.blocks, func(b block) bool { return b.flags&ofState == 0 && b.after >= at })
	if last < 0 {
		last = len(s.blocks)
	}
	newest := map[string]Change{}
	err := s.read(s.blocks[:last], func(_ block, raw []byte) error {
		return eachChange(raw, wanted, func(c Change) {
			switch {
			case c.Revision > at:
			case c.Deleted:
				delete(newest, c.Key)
			default:
				newest[c.Key] = Change{Revision: c.Revision, Key: c.Key, Value: append(newest[c.Key].Value[:0], c.Value...)}
			}
		})
	})
	state := make([]Change, 0, len(newest))
	for _, c := range newest {
		state = append(state, c)
	}
	order.Distinct(state, func(a, b *Change) int { return strings.Compare(a.Key, b.Key) })
	return state, err
}

// changes returns the segment's changes that match a query.
func (s *segment) changes(q Query) (found []Change, err error) {
	blocks := slices.DeleteFunc(slices.Clone(s.blocks), func(b block) bool {
		return b.flags&ofState != 0 || b.upTo <= q.After || b.after >= min(q.At, s.To) || q.Noted && b.flags&hasNoted == 0
	})
	err = s.read(blocks, func(_ block, raw []byte) error {
		return eachChange(raw, below(q.Prefixes), func(c Change) {
			if c.Revision > q.After && c.Revision <= q.At && (!q.Noted || c.Noted()) {
				c.Value, c.Before = bytes.Clone(c.Value), bytes.Clone(c.Before)
				found = append(found, c)
			}
		})
	})
	return found, err
}
