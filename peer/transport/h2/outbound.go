package h2

import (
	"golang.org/x/net/http2"
)

// outbound buffers the server's output, and tracks its frame boundaries.
type outbound struct {
	buffered    []byte // not yet written to the connection
	header      [headerLength]byte
	headerBytes int // how many bytes of an incomplete header have arrived
	rest        int // the missing bytes of the current frame
	// inHeaderBlock means that the next frame must be a CONTINUATION.
	inHeaderBlock bool
	// onMarker is called with the payload of each frame that may be a marker, and reports whether it is one. It is nil while no marker is expected.
	onMarker func(stream uint32, m marker) bool
	// candidate is the received part of such a frame, and nil during other frames.
	candidate []byte
}

// add buffers bytes that the server has written, and calls begun with each frame header.
func (o *outbound) add(b []byte, begun func(frameHeader)) {
	for len(b) > 0 {
		if o.rest == 0 {
			n := copy(o.header[o.headerBytes:], b)
			o.headerBytes, b = o.headerBytes+n, b[n:]
			if o.headerBytes == headerLength {
				o.headerBytes = 0
				o.begin(parseHeader(o.header[:]), begun)
			}
			continue
		}
		n := min(o.rest, len(b))
		if o.candidate != nil {
			o.candidate = append(o.candidate, b[:n]...)
		} else {
			o.buffered = append(o.buffered, b[:n]...)
		}
		o.rest, b = o.rest-n, b[n:]
		if o.rest == 0 && o.candidate != nil {
			o.flushCandidate()
		}
	}
}

func (o *outbound) begin(h frameHeader, begun func(frameHeader)) {
	o.rest = h.length
	switch h.kind {
	case http2.FrameHeaders, http2.FrameContinuation, http2.FramePushPromise:
		o.inHeaderBlock = !h.flags.Has(http2.FlagHeadersEndHeaders)
	}
	if h.kind == http2.FrameData && h.flags == 0 && h.length == len(marker{}) && o.onMarker != nil {
		o.candidate = append(make([]byte, 0, headerLength+len(marker{})), o.header[:]...)
	} else {
		o.buffered = append(o.buffered, o.header[:]...)
	}
	begun(h)
}

// flushCandidate buffers the complete candidate frame. A marker becomes padding of the same length, so that the flow-control counts of the client and
// the server still agree.
func (o *outbound) flushCandidate() {
	h, content := parseHeader(o.candidate), o.candidate[headerLength:]
	if o.onMarker != nil && o.onMarker(h.stream, marker(content)) {
		o.candidate[flagsAt] = byte(http2.FlagDataPadded)
		clear(content)
		content[0] = byte(len(content) - 1)
	}
	o.buffered = append(o.buffered, o.candidate...)
	o.candidate = nil
}

// midFrame reports whether the buffer ends inside a frame or a header block, where no other frame may be inserted.
func (o *outbound) midFrame() bool { return o.rest > 0 && o.candidate == nil || o.inHeaderBlock }
