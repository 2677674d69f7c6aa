//go:build linux

package shimapi

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func pair(t *testing.T) (ends [2]Conn) {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	for i, fd := range fds {
		if ends[i], err = FileConn(fd); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = ends[i].Close() })
	}
	return ends
}

func TestConnKeepsDescriptorsWithTheirMessage(t *testing.T) {
	ends := pair(t)
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	long := strings.Repeat("x", 2<<20) // more than a socket's buffer
	sent := make(chan error, 1)
	go func() {
		sent <- errors.Join(ends[0].Send(Request{ID: long}), ends[0].Send(Request{ID: "second"}, FD(writer)), writer.Close(), ends[0].Close())
	}()
	var request Request
	if fds, err := ends[1].Receive(&request); err != nil || len(fds) != 0 || request.ID != long {
		t.Fatalf("first: %d bytes, descriptors %v, %v", len(request.ID), fds, err)
	}
	fds, err := ends[1].Receive(&request)
	if err = errors.Join(err, <-sent); err != nil || len(fds) != 1 || request.ID != "second" {
		t.Fatalf("second: descriptors %v, %v", fds, err)
	}
	if _, err := unix.Write(fds[0], []byte("through")); err != nil {
		t.Fatal(err)
	}
	CloseFDs(fds...)
	if text, err := io.ReadAll(reader); err != nil || string(text) != "through" {
		t.Errorf("read %q, %v", text, err)
	}
	if _, err := ends[1].Receive(&request); !errors.Is(err, io.EOF) {
		t.Errorf("after the close: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x0d{\"op\":\"wait\"}"))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, frame []byte) {
		var request Request
		if err := decode(bytes.NewReader(frame), &request); err != nil {
			return
		}
		if body := frame[headerSize:][:binary.BigEndian.Uint32(frame)]; !json.Valid(body) {
			t.Errorf("%q is read as %+v", frame, request)
		}
	})
}
