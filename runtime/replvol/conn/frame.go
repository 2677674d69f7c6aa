package conn

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"shoal/runtime/replvol/protocol"
)

// Messages between replicas that are not part of the replication protocol. They repair a corrupt extent from another replica.
const (
	MsgShow  protocol.Kind = 64 + iota // requests the receiver's data of Extent, for a repair; Seq identifies the request
	MsgShown                           // the response; Data is the extent
)

// IsAnswer reports whether a message is a response, which returns over the connection that carried its request.
func IsAnswer(m *protocol.Message) bool { return m.Kind.IsResponse() || m.Kind == MsgShown }

// A frame consists of a header, the message's extent list and its data. Integers are little-endian. The header, by byte offset:
//
//	0  CRC32C of all that follows      8  From, To, Extent, Offset        56  Version.Written
//	4  Kind                           24  Epoch                           64  Asked
//	5  flags; then two zeros          32  Session, Seq, Version.Epoch     72  how many extents, how many bytes of data
const headerSize = 80

const (
	flagDirty = 1 << iota
	flagFirm
	flagHole // the data are zeros, and are not sent
	// For 0.7: it uses digests, checkpoints, urgent pings and trailers only if MsgPrepare and MsgPromise have this flag.
	flagExtended
)

// block is the alignment of a write's offset and length.
const block = 4096

// ErrGarbage is returned for a frame that is malformed or fails its checksum.
var ErrGarbage = errors.New("invalid frame")

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// appendFrame appends a frame's header and extent list to b. It returns the data separately, to avoid copying them.
func appendFrame(b []byte, m *protocol.Message) (frame, data []byte) {
	var flags byte
	data = m.Data
	if protocol.IsHole(data) {
		flags, data = flagHole, nil
	}
	if m.Dirty {
		flags |= flagDirty
	}
	if m.Firm {
		flags |= flagFirm
	}
	if m.Kind == protocol.MsgPrepare || m.Kind == protocol.MsgPromise {
		flags |= flagExtended
	}
	start := len(b)
	b = append(b, 0, 0, 0, 0, byte(m.Kind), flags, 0, 0)
	for _, n := range [...]uint32{uint32(m.From), uint32(m.To), uint32(m.Extent), m.Offset} {
		b = le.AppendUint32(b, n)
	}
	for _, n := range [...]uint64{uint64(m.Epoch), m.Session, m.Seq, uint64(m.Version.Epoch), m.Version.Written, uint64(m.Asked)} {
		b = le.AppendUint64(b, n)
	}
	b = le.AppendUint32(le.AppendUint32(b, uint32(len(m.Extents))), uint32(len(m.Data)))
	for _, x := range m.Extents {
		b = le.AppendUint32(b, uint32(x))
	}
	le.PutUint32(b[start:], crc32.Update(crc32.Checksum(b[start+4:], castagnoli), castagnoli, data))
	return b, data
}

// validLength admits whole blocks, an extent with its trailer, and the few bytes of a digest or checkpoint.
func validLength(kind protocol.Kind, flags byte, length int64) bool {
	if kind == protocol.MsgWrite || flags&flagHole != 0 {
		return length <= protocol.ExtentSize && length%block == 0
	}
	return length <= protocol.DigestSize || length == protocol.ExtentSize || length == protocol.ExtentSize+protocol.TrailerSize
}

// readFrame reads and validates one message. head is a scratch buffer, and extents returns the volume's number of extents.
func readFrame(r io.Reader, head *[headerSize]byte, extents func() int) (protocol.Message, error) {
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return protocol.Message{}, err
	}
	flags, listed, length := head[5], int64(le.Uint32(head[72:])), int64(le.Uint32(head[76:]))
	m := protocol.Message{
		Kind: protocol.Kind(head[4]), Dirty: flags&flagDirty != 0, Firm: flags&flagFirm != 0,
		From: protocol.CopyID(le.Uint32(head[8:])), To: protocol.CopyID(le.Uint32(head[12:])),
		Extent: protocol.Extent(le.Uint32(head[16:])), Offset: le.Uint32(head[20:]),
		Epoch: protocol.Epoch(le.Uint64(head[24:])), Session: le.Uint64(head[32:]), Seq: le.Uint64(head[40:]),
		Version: protocol.Version{Epoch: protocol.Epoch(le.Uint64(head[48:])), Written: le.Uint64(head[56:])},
		Asked:   time.Duration(le.Uint64(head[64:])),
	}
	if listed > 0 && listed > int64(extents()) || !validLength(m.Kind, flags, length) || m.Offset%block != 0 {
		return protocol.Message{}, fmt.Errorf("%w: %d extents, %d bytes at %d", ErrGarbage, listed, length, m.Offset)
	}
	if flags&flagHole != 0 && length > 0 {
		m.Data, length = protocol.Hole(int(length)), 0
	}
	body := newBody(m.Kind, int(4*listed+length))
	if _, err := io.ReadFull(r, body); err != nil {
		return protocol.Message{}, err
	}
	if crc32.Update(crc32.Checksum(head[4:], castagnoli), castagnoli, body) != le.Uint32(head[:]) {
		return protocol.Message{}, fmt.Errorf("%w: checksum mismatch", ErrGarbage)
	}
	for i := range listed {
		m.Extents = append(m.Extents, protocol.Extent(le.Uint32(body[4*i:])))
	}
	if length > 0 {
		m.Data = body[4*listed:]
	}
	return m, nil
}
