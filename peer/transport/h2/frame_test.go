package h2

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"testing"
	"testing/iotest"

	"golang.org/x/net/http2"
)

// frames returns the bytes of the frames that write produces.
func frames(write func(*http2.Framer)) []byte {
	var b bytes.Buffer
	write(http2.NewFramer(&b, nil))
	return b.Bytes()
}

func fromClient(w *http2.Framer) {
	_ = w.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20})
	_ = w.WriteWindowUpdate(0, 1<<24)
	_ = w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("first"), EndHeaders: true, EndStream: true})
	_ = w.WriteHeaders(http2.HeadersFrameParam{StreamID: 3, BlockFragment: []byte("second"), EndHeaders: true})
	_ = w.WriteWindowUpdate(3, 1000)
	_ = w.WriteWindowUpdate(1, 1000)
	_ = w.WriteData(3, true, []byte("content"))
	_ = w.WritePing(false, [8]byte{1})
	_ = w.WriteRSTStream(3, http2.ErrCodeCancel)
}

func fromServer(w *http2.Framer) {
	_ = w.WriteSettingsAck()
	_ = w.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("one"), EndHeaders: false})
	_ = w.WriteContinuation(1, true, []byte("two"))
	_ = w.WriteData(1, false, []byte("sixteen letters!"))
	_ = w.WriteData(1, true, nil)
	_ = w.WriteGoAway(3, http2.ErrCodeNo, []byte("bye"))
}

// The client's bytes reach the server unchanged, except for the share of the connection window that goes to the taken streams.
func FuzzFromClient(f *testing.F) {
	f.Add(frames(fromClient))
	f.Add(frames(fromServer))
	f.Add([]byte{0, 0, 4, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Add([]byte{255, 255, 255, 4, 0, 0, 0, 0, 0, 1, 2, 3})
	f.Fuzz(func(t *testing.T, sent []byte) {
		c := newConn(nil)
		c.in.from = iotest.OneByteReader(io.MultiReader(bytes.NewReader([]byte(http2.ClientPreface)), bytes.NewReader(sent)))
		got, err := io.ReadAll(c)
		if err != nil && err != io.ErrUnexpectedEOF {
			t.Fatal(err)
		}
		got, preface := bytes.CutPrefix(got, []byte(http2.ClientPreface))
		if !preface {
			t.Fatal("the preface did not arrive")
		}
		before, beforeGranted := withoutGrants(sent)
		after, afterGranted := withoutGrants(got)
		if !bytes.HasPrefix(before, after) || err == nil && len(before) != len(after) {
			t.Errorf("%x became %x", sent, got)
		}
		if afterGranted > beforeGranted {
			t.Errorf("the server may send %d, the client has granted %d", afterGranted, beforeGranted)
		}
	})
}

// withoutGrants removes the connection's WINDOW_UPDATE frames, and returns the sum of their increments.
func withoutGrants(b []byte) (rest []byte, granted int64) {
	for len(b) >= headerLength {
		h := parseHeader(b)
		end := min(headerLength+h.length, len(b))
		if h.kind == http2.FrameWindowUpdate && h.stream == 0 && h.length == 4 && end == headerLength+4 {
			granted += int64(binary.BigEndian.Uint32(b[headerLength:]) & streamBits)
		} else {
			rest = append(rest, b[:end]...)
		}
		b = b[end:]
	}
	return append(rest, b...), granted
}

// The server's bytes leave unchanged, also in pieces and while a marker is expected. outbound always knows where other frames may be inserted.
func FuzzFromServer(f *testing.F) {
	f.Add(frames(fromServer), uint8(3))
	f.Add(frames(fromClient), uint8(1))
	f.Fuzz(func(t *testing.T, written []byte, size uint8) {
		o := outbound{onMarker: func(uint32, marker) bool { return false }}
		whole, open, headers := 0, false, 0 // whole is the total length of the frames begun so far
		for piece := range slices.Chunk(written, int(size)+1) {
			o.add(piece, func(h frameHeader) {
				headers++
				whole += headerLength + h.length
				if h.kind == http2.FrameHeaders || h.kind == http2.FrameContinuation || h.kind == http2.FramePushPromise {
					open = !h.flags.Has(http2.FlagHeadersEndHeaders)
				}
			})
			if !bytes.HasPrefix(written, o.buffered) {
				t.Fatalf("%x became %x", written, o.buffered)
			}
			if midFrame := len(o.buffered) < whole && o.candidate == nil || open; o.midFrame() != midFrame {
				t.Fatalf("within a frame: %v after %d bytes of %d in %d frames", o.midFrame(), len(o.buffered), whole, headers)
			}
		}
		if missing := len(written) - len(o.buffered); missing >= headerLength+len(marker{}) {
			t.Errorf("%d bytes are missing", missing)
		}
	})
}

// A marker becomes padding of the same length, so the client sees no data.
func TestMarkerBecomesPadding(t *testing.T) {
	m := marker([]byte("sixteen letters!"))
	o := outbound{onMarker: func(stream uint32, found marker) bool { return stream == 1 && found == m }}
	o.add(frames(fromServer), func(frameHeader) {})
	reader := http2.NewFramer(io.Discard, bytes.NewReader(o.buffered))
	var content, length int
	for {
		frame, err := reader.ReadFrame()
		if err != nil {
			break
		}
		if data, ok := frame.(*http2.DataFrame); ok {
			content, length = content+len(data.Data()), length+int(data.Length)
		}
	}
	if content != 0 || length != len(m) {
		t.Errorf("the client gets %d bytes, and counts %d", content, length)
	}
}
