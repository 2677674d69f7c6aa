package datadir

import (
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"testing"
)

// TestMachines covers clones and hardware changes: another machine must be detected, and a peer must still start on its own machine.
func TestMachines(t *testing.T) {
	noted := Machine{Board: "b1", Links: []string{"l1", "l2"}, System: "s1"}
	for name, c := range map[string]struct {
		noted, now Machine
		another    bool
	}{
		"nothing has changed":                         {noted, noted, false},
		"a copy of a virtual machine":                 {noted, Machine{Board: "b2", Links: []string{"l3"}, System: "s1"}, true},
		"a copy whose system got a number":            {noted, Machine{Board: "b2", Links: []string{"l3"}, System: "s2"}, true},
		"the directory on new hardware":               {noted, Machine{Board: "b2", Links: []string{"l3"}, System: "s2"}, true},
		"a new board, and one of the old links":       {noted, Machine{Board: "b2", Links: []string{"l2", "l3"}, System: "s1"}, false},
		"new links":                                   {noted, Machine{Board: "b1", Links: []string{"l3"}, System: "s1"}, false},
		"new links, and the system reinstalled":       {noted, Machine{Board: "b1", Links: []string{"l3"}, System: "s2"}, false},
		"the system reinstalled":                      {noted, Machine{Board: "b1", Links: noted.Links, System: "s2"}, false},
		"a directory of a release that noted nothing": {Machine{}, noted, false},
		"a container that moves to another machine":   {Machine{Board: "b1", System: "s1"}, Machine{Board: "b2", System: "s1"}, false},
		"a container re-created with the directory":   {Machine{Board: "b1", System: "s1"}, Machine{Board: "b1", System: "s2"}, false},
		"a container re-created elsewhere":            {Machine{Board: "b1", System: "s1"}, Machine{Board: "b2", System: "s2"}, true},
		"a container without a board":                 {Machine{System: "s1"}, Machine{System: "s2"}, false},
		"a small board without a number": {Machine{Links: []string{"l1"}, System: "s1"},
			Machine{Links: []string{"l2"}, System: "s2"}, true},
	} {
		if got := c.now.IsAnother(c.noted); got != c.another {
			t.Errorf("%s: another machine? %t", name, got)
		}
		if c.now.IsAnother(c.noted) != c.noted.IsAnother(c.now) {
			t.Errorf("%s: it matters which is which", name)
		}
	}
}

func TestReadingAMachine(t *testing.T) {
	root := t.TempDir()
	for file, text := range map[string]string{
		"etc/machine-id":                             "0123456789ABCDEF0123456789abcdef\n",
		"sys/class/dmi/id/product_uuid":              "03000200-0400-0500-0006-000700080009\n", // a manufacturer's placeholder
		"sys/firmware/devicetree/base/serial-number": "10000000a1b2c3d4\x00",
		"sys/class/net/eth0/address":                 "52:54:00:AA:00:02\n",
		"sys/class/net/eth0/addr_assign_type":        "0\n",
		"sys/class/net/eth0/device/vendor":           "0x1af4\n",
		"sys/class/net/wlan0/address":                "52:54:00:aa:00:01\n",
		"sys/class/net/wlan0/addr_assign_type":       "0\n",
		"sys/class/net/wlan0/device/vendor":          "0x1af4\n",
		"sys/class/net/drawn/address":                "02:00:00:00:00:01\n",
		"sys/class/net/drawn/addr_assign_type":       "1\n",
		"sys/class/net/drawn/device/vendor":          "0x1af4\n",
		"sys/class/net/shl0/address":                 "02:00:00:00:00:02\n",
		"sys/class/net/shl0/addr_assign_type":        "0\n",
	} {
		path := filepath.Join(root, file)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := Machine{
		Architecture: runtime.GOARCH, Board: "10000000a1b2c3d4", Links: []string{"52:54:00:aa:00:01", "52:54:00:aa:00:02"},
		System: "0123456789abcdef0123456789abcdef",
	}
	got := ThisMachine(root)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, want %+v", got, want)
	}
	if bare := ThisMachine(t.TempDir()); !reflect.DeepEqual(bare, Machine{Architecture: runtime.GOARCH}) {
		t.Errorf("a machine that shows nothing is %+v", bare)
	}
	dir := Dir(t.TempDir())
	if noted, err := dir.Machine(); err != nil || !reflect.DeepEqual(noted, Machine{}) {
		t.Errorf("before anything was noted: %+v, %v", noted, err)
	}
	if err := dir.NoteMachine(got); err != nil {
		t.Fatal(err)
	}
	if noted, err := dir.Machine(); err != nil || !reflect.DeepEqual(noted, want) {
		t.Errorf("noted %+v, %v", noted, err)
	}
}

// TestFoldersOfReleasesTellTheirArchitecture: without a machine file, the architecture comes from the extracted binaries.
func TestFoldersOfReleasesTellTheirArchitecture(t *testing.T) {
	dir := Dir(t.TempDir())
	program, err := os.Executable()
	if err == nil {
		err = os.MkdirAll(dir.Programs(), 0o700)
	}
	if err == nil {
		err = os.Symlink(program, filepath.Join(dir.Programs(), "peer-shim-0123"))
	}
	if err != nil {
		t.Fatal(err)
	}
	if noted, err := dir.Machine(); err != nil || noted.Architecture != runtime.GOARCH {
		t.Errorf("%+v, %v, want %s", noted, err, runtime.GOARCH)
	}
}

func TestIncarnation(t *testing.T) {
	dir := Dir(t.TempDir())
	for _, want := range []uint64{0, 1, 1 << 40} {
		if want > 0 {
			if err := dir.SetIncarnation(want); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := dir.Incarnation(); err != nil || got != want {
			t.Errorf("%d, %v, want %d", got, err, want)
		}
	}
	if err := os.WriteFile(dir.path(incarnationFile), []byte("\x00\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := dir.Incarnation(); err == nil {
		t.Error("a damaged file has a number")
	}
}
