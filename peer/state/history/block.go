package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/klauspost/compress/zstd"

	"shoal/consensus/store"
)

// A block holds changes that are compressed together, because versions of one object, and objects of one workload, differ little.
//
//	flags (1) | after (8) | upTo (8) | raw size (4) | size (4) | CRC-32C of the content (4) | CRC-32C of all before (4) | content, as zstd
const (
	headSize = 33
	// fullBlock is the raw size at which a block is closed. maxRaw allows for one more change of the largest size.
	fullBlock = 1 << 20
	maxRaw    = fullBlock + 2*store.MaxValue + 1<<16
)

// Flags of a block.
const (
	ofState  = 1 << iota // the block holds part of its segment's initial state
	hasNoted             // the block has a change for which Noted is true
	ofLosses             // with ofState: the block names groups that its segment has lost
)

// head is the header of a block, which has all changes in the revision range (after, upTo].
type head struct {
	flags       byte
	after, upTo store.Revision
	raw, size   uint32
	sum         uint32
}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errSum     = errors.New("a checksum is wrong")
)

// The coders and the block buffer take over a megabyte each, so they are pooled, and collected when the archive is idle.
var (
	raws     = sync.Pool{New: func() any { return new([]byte) }}
	encoders = sync.Pool{New: func() any {
		return must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false),
			zstd.WithWindowSize(fullBlock/4), zstd.WithLowerEncoderMem(true)))
	}}
	decoders = sync.Pool{New: func() any {
		return must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxRaw)))
	}}
)

func must[T any](coder T, err error) T {
	if err != nil {
		panic(err) // its options are constants
	}
	return coder
}

// appendBlock appends a header and the compressed raw. It fills in the header's sizes and checksums.
func appendBlock(b []byte, h head, raw []byte) []byte {
	at := len(b)
	b = append(b, make([]byte, headSize)...)
	if len(raw) > 0 {
		encoder := encoders.Get().(*zstd.Encoder)
		b = encoder.EncodeAll(raw, b)
		encoders.Put(encoder)
	}
	content, order := b[at+headSize:], binary.BigEndian
	to := order.AppendUint64(order.AppendUint64(append(b[at:at], h.flags), uint64(h.after)), uint64(h.upTo))
	to = order.AppendUint32(order.AppendUint32(order.AppendUint32(to, uint32(len(raw))), uint32(len(content))), crc32.Checksum(content, castagnoli))
	order.PutUint32(b[at+len(to):], crc32.Checksum(to, castagnoli))
	return b
}

func readHead(b []byte) (head, error) {
	order := binary.BigEndian
	if len(b) < headSize {
		return head{}, errCutShort
	}
	if crc32.Checksum(b[:headSize-4], castagnoli) != order.Uint32(b[headSize-4:]) {
		return head{}, errSum
	}
	h := head{
		flags: b[0], after: store.Revision(order.Uint64(b[1:])), upTo: store.Revision(order.Uint64(b[9:])),
		raw: order.Uint32(b[17:]), size: order.Uint32(b[21:]), sum: order.Uint32(b[25:]),
	}
	if h.raw > maxRaw || h.size > 2*maxRaw {
		return head{}, fmt.Errorf("a block has %d bytes", max(h.raw, h.size))
	}
	return h, nil
}

// open verifies a block's content, and appends it to raw, decompressed.
func (h head) open(raw, content []byte) ([]byte, error) {
	if crc32.Checksum(content, castagnoli) != h.sum {
		return nil, errSum
	}
	if len(content) == 0 {
		return raw, nil
	}
	decoder := decoders.Get().(*zstd.Decoder)
	defer decoders.Put(decoder)
	return decoder.DecodeAll(content, raw)
}

// packer packs changes into blocks.
type packer struct {
	head   head // of the open block
	raw    []byte
	blocks []byte
}

func (p *packer) add(c *Change) {
	p.raw = appendChange(p.raw, c)
	if p.head.flags&ofState == 0 {
		p.head.upTo = c.Revision
		if c.Noted() {
			p.head.flags |= hasNoted
		}
	}
	if len(p.raw) >= fullBlock {
		p.close(p.head.upTo)
	}
}

// close finishes the open block, even an empty one.
func (p *packer) close(upTo store.Revision) {
	p.head.upTo = upTo
	p.blocks = appendBlock(p.blocks, p.head, p.raw)
	p.head, p.raw = head{flags: p.head.flags &^ hasNoted, after: upTo, upTo: upTo}, p.raw[:0]
}

// unpack decodes the output of a packer.
func unpack(blocks []byte) (changes []Change, err error) {
	for len(blocks) > 0 {
		h, err := readHead(blocks)
		if err != nil {
			return nil, err
		}
		if blocks = blocks[headSize:]; int(h.size) > len(blocks) {
			return nil, errCutShort
		}
		raw, err := h.open(nil, blocks[:h.size])
		if err == nil {
			err = eachChange(raw, everything, func(c Change) { changes = append(changes, c) })
		}
		if err != nil {
			return nil, err
		}
		blocks = blocks[h.size:]
	}
	return changes, nil
}
