package hello

import (
	"crypto/tls"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

// connect returns both ends of a connection.
func connect(t *testing.T) (client, server *net.TCPConn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	out, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	in, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { out.Close(); in.Close() })
	return out.(*net.TCPConn), in.(*net.TCPConn)
}

// clientHello returns a TLS client's first record.
func clientHello(t *testing.T, protocols ...string) []byte {
	t.Helper()
	client, server := net.Pipe()
	defer server.Close()
	go func() {
		defer client.Close()
		_ = tls.Client(client, &tls.Config{InsecureSkipVerify: true, NextProtos: protocols}).Handshake() // there is no server
	}()
	record := make([]byte, 5)
	if _, err := io.ReadFull(server, record); err != nil {
		t.Fatal(err)
	}
	rest := make([]byte, int(record[3])<<8|int(record[4]))
	if _, err := io.ReadFull(server, rest); err != nil {
		t.Fatal(err)
	}
	return append(record, rest...)
}

// A ClientHello arrives in pieces. Protocols returns after the last piece, and all of the bytes can still be read.
func TestProtocolsConsumesNothing(t *testing.T) {
	for _, protocols := range [][]string{{"h2", "http/1.1"}, {"shoal/raft"}, nil} {
		client, server := connect(t)
		hello := clientHello(t, protocols...)
		result := make(chan []string, 1)
		go func() {
			got, err := Protocols(server)
			if err != nil {
				t.Error(err)
			}
			result <- got
		}()
		for _, piece := range [][]byte{hello[:3], hello[3:200], hello[200:]} {
			select {
			case got := <-result:
				t.Fatalf("%v before the client has sent everything", got)
			case <-time.After(10 * time.Millisecond):
			}
			if _, err := client.Write(piece); err != nil {
				t.Fatal(err)
			}
		}
		if got := <-result; !slices.Equal(got, protocols) {
			t.Errorf("%q, want %q", got, protocols)
		}
		left := make([]byte, len(hello))
		if _, err := io.ReadFull(server, left); err != nil || !slices.Equal(left, hello) {
			t.Errorf("bytes were consumed: %v", err)
		}
	}
}

func TestProtocolsWithoutTLS(t *testing.T) {
	client, server := connect(t)
	if _, err := io.WriteString(client, "GET / HTTP/1.1\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if got, err := Protocols(server); err != nil || got != nil {
		t.Errorf("%q, %v", got, err)
	}
	silent, server := connect(t)
	if err := server.SetReadDeadline(time.Now().Add(10 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if _, err := Protocols(server); err == nil || !strings.Contains(err.Error(), "timeout") {
		t.Errorf("a silent client: %v", err)
	}
	if err := server.SetReadDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
	silent.Close()
	if err := Await(server); err == nil {
		t.Error("Await succeeds on a closed connection")
	}
}
