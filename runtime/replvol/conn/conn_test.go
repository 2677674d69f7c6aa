package conn

import (
	"bytes"
	"errors"
	"hash/crc32"
	"net"
	"os"
	"reflect"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/runtime/replvol/protocol"
)

var samples = []protocol.Message{
	{Kind: protocol.MsgPromise, From: 1, To: 2, Epoch: 3, Session: 4, Seq: 5,
		Version: protocol.Version{Epoch: 6, Written: 7}, Extents: []protocol.Extent{8, 9}},
	{Kind: protocol.MsgWrite, Extent: 3, Offset: block, Data: bytes.Repeat([]byte{7}, block)},
	{Kind: protocol.MsgFlush, Firm: true, Asked: 11},
	{Kind: protocol.MsgExtent, Dirty: true, Data: protocol.Hole(protocol.ExtentSize)},
	{Kind: MsgShown, Data: bytes.Repeat([]byte{1, 2}, protocol.ExtentSize/2)},
	{Kind: protocol.MsgCompare, Extent: 2, Data: bytes.Repeat([]byte{3}, protocol.DigestSize)},
	{Kind: protocol.MsgExtent, Data: bytes.Repeat([]byte{4}, protocol.ExtentSize+protocol.TrailerSize)},
}

func ten() int { return 10 }

func encode(m *protocol.Message) []byte {
	frame, data := appendFrame(nil, m)
	return append(frame, data...)
}

func sockets(t *testing.T) (a, b net.Conn) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	open := func(fd int) net.Conn {
		file := os.NewFile(uintptr(fd), "socket")
		defer file.Close()
		conn, err := net.FileConn(file)
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}
	return open(fds[0]), open(fds[1])
}

// pair runs both ends of a connection with their secrets. It returns the first end, and the messages and final error of the second.
func pair(t *testing.T, secrets ...byte) (*Conn, chan protocol.Message, chan error) {
	a, b := sockets(t)
	from, to, received, ended := New(), New(), make(chan protocol.Message, 1), make(chan error, 1)
	t.Cleanup(func() { from.Close(); to.Close() })
	take := func(m *protocol.Message) error {
		select {
		case received <- *m:
		case <-t.Context().Done():
		}
		return nil
	}
	go func() { _ = from.Run(a, bytes.Repeat(secrets[:2], SecretSize/2), true, ten, take) }()
	go func() { ended <- to.Run(b, bytes.Repeat(secrets[2:], SecretSize/2), false, ten, take) }()
	return from, received, ended
}

func TestMessagesArriveAsTheyWereSent(t *testing.T) {
	from, received, _ := pair(t, 1, 2, 1, 2)
	for i := range samples {
		from.Send(&samples[i])
	}
	from.Push()
	for _, want := range samples {
		if got := <-received; !reflect.DeepEqual(got, want) || protocol.IsHole(got.Data) != protocol.IsHole(want.Data) {
			t.Errorf("a message of kind %d arrives as one of kind %d with %d bytes", want.Kind, got.Kind, len(got.Data))
		}
	}
	from.Await(0)
}

// The socket accepts the first pushes at once, then part of one, and no more until the other end reads again.
func TestAPushWaitsForNobody(t *testing.T) {
	from, received, _ := pair(t, 1, 2, 1, 2)
	from.Send(&samples[2])
	from.Push()
	<-received
	from.Await(0)
	write := func(n int) protocol.Message {
		return protocol.Message{Kind: protocol.MsgWrite, Seq: uint64(n), Data: bytes.Repeat([]byte{byte(n)}, maxInlineBytes-block)}
	}
	const count = 200
	for n := range count {
		from.Send(new(write(n)))
		from.Push()
	}
	for n := range count {
		if got := <-received; !reflect.DeepEqual(got, write(n)) {
			t.Fatalf("message %d arrives in place of %d, or damaged", got.Seq, n)
		}
	}
	from.Await(0)
}

func TestAnotherSecretOpensNoConn(t *testing.T) {
	from, received, ended := pair(t, 1, 2, 1, 3)
	from.Send(&samples[0])
	from.Push()
	if err := <-ended; err == nil || len(received) > 0 {
		t.Errorf("%v, %d messages", err, len(received))
	}
}

func TestASessionLetsGoOfWhatWaits(t *testing.T) {
	l := New()
	l.Send(&samples[4])
	l.Send(&protocol.Message{Kind: protocol.MsgPrepare})
	if len(l.queue) != 1 || l.bytes != headerSize {
		t.Errorf("%d messages of %d bytes wait", len(l.queue), l.bytes)
	}
}

func TestUrgentPingOvertakesQueuedData(t *testing.T) {
	l := New()
	l.Send(&samples[1])
	l.Send(&protocol.Message{Kind: protocol.MsgFlush, Seq: 7})
	l.Send(&protocol.Message{Kind: protocol.MsgPing})
	if q := l.queue; len(q) != 3 || !q[0].IsUrgent() || q[1].Kind != protocol.MsgWrite || q[2].Seq != 7 {
		t.Errorf("the queue is %+v", q)
	}
}

func TestEveryChangedBitIsNoticed(t *testing.T) {
	for i := range samples[:4] {
		frame := encode(&samples[i])
		for bit := range 8 * min(len(frame), 200) {
			changed := append(bytes.Clone(frame), make([]byte, protocol.ExtentSize)...)
			changed[bit/8] ^= 1 << (bit % 8)
			if _, err := readFrame(bytes.NewReader(changed), new([headerSize]byte), ten); !errors.Is(err, ErrGarbage) {
				t.Fatalf("bit %d of a message of kind %d: %v", bit, samples[i].Kind, err)
			}
		}
	}
}

// FuzzFrame passes parsed frames to a replica. It fixes the checksum first, because a faulty peer can compute a valid one.
func FuzzFrame(f *testing.F) {
	for i := range samples[:4] {
		f.Add(encode(&samples[i]))
	}
	f.Add(encode(&protocol.Message{Kind: protocol.MsgPrepare, From: 1, To: 2, Epoch: 1<<32 | 1}))
	f.Fuzz(func(t *testing.T, frame []byte) {
		if frame = bytes.Clone(frame); len(frame) > 4 {
			le.PutUint32(frame, crc32.Checksum(frame[4:], castagnoli))
		}
		m, err := readFrame(bytes.NewReader(frame), new([headerSize]byte), ten)
		if err != nil {
			return
		}
		if again, err := readFrame(bytes.NewReader(encode(&m)), new([headerSize]byte), ten); err != nil || !reflect.DeepEqual(again, m) {
			t.Fatalf("%+v is read again as %+v, %v", m, again, err)
		}
		v, _ := protocol.Open(0, protocol.Config{}, protocol.Stored{ID: 2, Versions: make([]protocol.Version, ten())})
		if err := v.Step(0, &m); err != nil && !errors.Is(err, protocol.ErrMalformed) {
			t.Fatal(err)
		}
		v.Ready(0)
	})
}

// For 0.7: without the flag 8 in both messages, it resyncs without digests and checkpoints, and queues the lease behind writes.
func TestSessionsAreMarkedAsExtended(t *testing.T) {
	for kind, want := range map[protocol.Kind]byte{protocol.MsgPrepare: 8, protocol.MsgPromise: 8, protocol.MsgFlush: 0} {
		if flags := encode(&protocol.Message{Kind: kind})[5]; flags != want {
			t.Errorf("a message of kind %d has the flags %d, want %d", kind, flags, want)
		}
	}
}
