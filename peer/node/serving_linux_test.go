package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestWhichSocketsServe(t *testing.T) {
	const rest = " 00000000:00000000 00:00000000 00000000 0 0 77 1"
	for name, test := range map[string]struct {
		table, socket, descriptor string
		hostNetwork, want         bool
	}{
		"a TCP port":           {table: "tcp", socket: "00000000:1538 00000000:0000 0A", want: true},
		"a high TCP port":      {table: "tcp", socket: "00000000:C350 00000000:0000 0A", want: true},
		"loopback":             {table: "tcp", socket: "7F00007F:1538 00000000:0000 0A"},
		"a connection":         {table: "tcp", socket: "0A00000A:1538 0B00000B:0050 01"},
		"a UDP port":           {table: "udp", socket: "00000000:0035 00000000:0000 07", want: true},
		"a DNS query":          {table: "udp", socket: "00000000:C350 00000000:0000 07"},
		"a port of the host":   {table: "tcp", socket: "00000000:0016 00000000:0000 0A", descriptor: "socket:[7]", hostNetwork: true},
		"its own, on the host": {table: "tcp", socket: "00000000:0016 00000000:0000 0A", descriptor: "socket:[77]", hostNetwork: true, want: true},
		"no socket":            {table: "tcp"},
	} {
		proc := t.TempDir()
		if err := errors.Join(
			os.Mkdir(filepath.Join(proc, "net"), 0o755), os.Mkdir(filepath.Join(proc, "fd"), 0o755),
			os.WriteFile(filepath.Join(proc, "net", test.table), []byte("header\n0: "+test.socket+rest+"\n"), 0o644),
			os.Symlink("/dev/null", filepath.Join(proc, "fd/0")),
		); err != nil {
			t.Fatal(err)
		}
		if test.descriptor != "" {
			if err := os.Symlink(test.descriptor, filepath.Join(proc, "fd/3")); err != nil {
				t.Fatal(err)
			}
		}
		if got := servesAt(proc, test.hostNetwork, proc); got != test.want {
			t.Errorf("%s: serves is %t", name, got)
		}
	}
}
