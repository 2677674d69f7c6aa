package h2

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

const (
	headerLength = 9
	flagsAt      = 4 // the offset in the frame header
	// frameLength is the largest payload that every client accepts.
	frameLength = 16 << 10
	streamBits  = 1<<31 - 1
)

// frameHeader is the header of an HTTP/2 frame.
type frameHeader struct {
	length int // of the payload
	kind   http2.FrameType
	flags  http2.Flags
	stream uint32
}

func parseHeader(b []byte) frameHeader {
	return frameHeader{
		length: int(b[0])<<16 | int(b[1])<<8 | int(b[2]), kind: http2.FrameType(b[3]), flags: http2.Flags(b[flagsAt]),
		stream: binary.BigEndian.Uint32(b[5:]) & streamBits,
	}
}

func (h frameHeader) append(to []byte) []byte {
	to = append(to, byte(h.length>>16), byte(h.length>>8), byte(h.length), byte(h.kind), byte(h.flags))
	return binary.BigEndian.AppendUint32(to, h.stream)
}

// ends reports whether the frame is the sender's last on its stream.
func (h frameHeader) ends() bool {
	switch h.kind {
	case http2.FrameRSTStream:
		return true
	case http2.FrameData, http2.FrameHeaders:
		return h.flags.Has(http2.FlagDataEndStream) // the same bit for both
	default:
		return false
	}
}
