package capture

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"shoal/runtime/filetree"
)

// A stream is a sequence of records. Each is its kind and its fields: numbers as unsigned varints, and byte strings after their length.
const (
	kindEntry = 'E' // depth, mode, UID, GID, seconds, nanoseconds, size, ID, device, name, target, number of attributes, their names and values
	kindData  = 'D' // ID, offset, bytes
	kindZero  = 'Z' // ID, offset, length
	kindEnd   = '.'
)

const (
	// extentSize is the unit in which files are compared, and the longest byte string.
	extentSize    = 1 << 20
	maxAttributes = 1 << 16
	// firstSpecialID is above the IDs of regular files.
	firstSpecialID = 1 << 62
)

// entry is one name of a tree. Entries come depth first, and the root has depth 0.
type entry struct {
	depth, mode, uid, gid uint64
	seconds, nanos        uint64 // of the modification time; the seconds are in two's complement
	size                  uint64
	// id names the contents of a regular file. Hard links share it, also those of other kinds of files, whose ID is otherwise 0.
	id           uint64
	device       uint64
	name, target string
	attributes   []filetree.Attribute
}

func (e *entry) numbers() []*uint64 {
	return []*uint64{&e.depth, &e.mode, &e.uid, &e.gid, &e.seconds, &e.nanos, &e.size, &e.id, &e.device}
}

func (e *entry) appendTo(b []byte) []byte {
	b = append(b, kindEntry)
	for _, n := range e.numbers() {
		b = binary.AppendUvarint(b, *n)
	}
	b = appendString(appendString(b, e.name), e.target)
	b = binary.AppendUvarint(b, uint64(len(e.attributes)))
	for _, a := range e.attributes {
		b = appendString(appendString(b, a.Name), string(a.Value))
	}
	return b
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// change is a record that writes data, or length zeros, into a file.
type change struct {
	id             uint64
	offset, length int64
	data           []byte
}

func (c change) writeTo(to io.Writer) error {
	head := append(make([]byte, 0, 32), kindZero)
	if c.data != nil {
		head[0] = kindData
	}
	head = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(head, c.id), uint64(c.offset)), uint64(c.length))
	if _, err := to.Write(head); err != nil {
		return err
	}
	_, err := to.Write(c.data)
	return err
}

// decoder reads records. Its first error is sticky.
type decoder struct {
	from   *bufio.Reader
	buffer []byte
	err    error
}

func newDecoder(from io.Reader) *decoder {
	return &decoder{from: bufio.NewReaderSize(from, 64<<10), buffer: make([]byte, extentSize)}
}

// next returns an entry or a change, or neither at the end record. A change's data is valid until the next call.
func (d *decoder) next() (e *entry, c *change, err error) {
	kind, err := d.from.ReadByte()
	switch {
	case err != nil:
		d.err = err
	case kind == kindEntry:
		e = d.entry()
	case kind == kindData || kind == kindZero:
		c = &change{id: d.number(math.MaxUint64), offset: int64(d.number(math.MaxInt64 - extentSize))}
		if kind == kindData {
			c.data = d.bytes()
			c.length = int64(len(c.data))
		} else {
			c.length = int64(d.number(extentSize))
		}
	case kind != kindEnd:
		d.err = fmt.Errorf("a record has the unknown kind %d", kind)
	}
	if errors.Is(d.err, io.EOF) {
		d.err = io.ErrUnexpectedEOF
	}
	if d.err != nil {
		return nil, nil, d.err
	}
	return e, c, nil
}

func (d *decoder) entry() *entry {
	e := &entry{}
	for _, n := range e.numbers() {
		*n = d.number(math.MaxUint64)
	}
	e.name = string(d.bytes())
	e.target = string(d.bytes())
	for n := d.number(maxAttributes); n > 0 && d.err == nil; n-- {
		name := string(d.bytes())
		e.attributes = append(e.attributes, filetree.Attribute{Name: name, Value: append([]byte{}, d.bytes()...)})
	}
	return e
}

func (d *decoder) number(limit uint64) (n uint64) {
	if d.err != nil {
		return 0
	}
	n, d.err = binary.ReadUvarint(d.from)
	if n > limit {
		d.err = fmt.Errorf("a record has the number %d, and the limit is %d", n, limit)
		return 0
	}
	return n
}

func (d *decoder) bytes() []byte {
	b := d.buffer[:d.number(extentSize)]
	if d.err == nil {
		_, d.err = io.ReadFull(d.from, b)
	}
	return b
}

// Merge writes the stream for [Apply]: the entries of the last of some streams, and the changes of all that concern these entries. read passes
// a stream to a function, by its position. The end record is written only if every stream was complete.
func Merge(to io.Writer, streams int, read func(n int, use func(io.Reader) error) error) error {
	out := bufio.NewWriterSize(to, 256<<10)
	listed := map[uint64]bool{}
	var unwritten error
	err := read(streams-1, func(from io.Reader) error {
		var record []byte
		for d := newDecoder(from); ; {
			e, _, err := d.next()
			if e == nil {
				return err
			}
			listed[e.id] = true
			record = e.appendTo(record[:0])
			if _, unwritten = out.Write(record); unwritten != nil {
				return unwritten
			}
		}
	})
	for n := 0; n < streams && err == nil; n++ {
		err = read(n, func(from io.Reader) error {
			for d := newDecoder(from); unwritten == nil; {
				switch e, c, err := d.next(); {
				case err != nil:
					return err
				case e == nil && c == nil:
					_, err := io.Copy(io.Discard, d.from) // the last checksums follow the end record
					return err
				case c != nil && listed[c.id]:
					unwritten = c.writeTo(out)
				}
			}
			return unwritten
		})
	}
	switch {
	case unwritten != nil:
		return unwritten
	case err != nil:
		return err
	}
	return errors.Join(out.WriteByte(kindEnd), out.Flush())
}
