package upgrade

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"shoal/internal/rules/protocol"
	"shoal/peer/wire/adminapi"
)

// aboutVariable has JSON that overrides what the test binary reports.
const aboutVariable = "SHOAL_TEST_ABOUT"

// TestMain lets the test binary act as a peer binary that reports its version.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "version" {
		reported := about{Version: "abc1234", Level: protocol.Current, Formats: Own()}
		_ = json.Unmarshal([]byte(os.Getenv(aboutVariable)), &reported) // usually it is not set
		if err := json.NewEncoder(os.Stdout).Encode(reported); err != nil {
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// TestStage stages valid, damaged and foreign binaries, and files that are not binaries. A rejected file is removed, and the
// installed binary is never touched.
func TestStage(t *testing.T) {
	self, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	foreign := bytes.Clone(self)
	const machineAt, riscv = 18, 243 // in the ELF header
	binary.LittleEndian.PutUint16(foreign[machineAt:], riscv)
	sleeper, err := os.ReadFile("/bin/true")
	if err != nil {
		t.Fatal(err)
	}
	newer := Own()
	newer["store folder"] = adminapi.Format{Oldest: 3, Newest: 3, Writes: 3}
	for _, test := range []struct {
		name    string
		content []byte
		size    int64  // the announced size, if it differs
		sum     string // the announced digest, if it differs
		now     Formats
		want    string
	}{
		{"good", self, 0, "", Own(), ""},
		{"half", self[:len(self)/2], 0, "", Own(), "is truncated"},
		{"cut off on its way", self[:len(self)/2], int64(len(self)), "", Own(), "is incomplete"},
		{"changed on its way", self, 0, strings.Repeat("0", 64), Own(), "is incomplete"},
		{"another architecture", foreign, 0, "", Own(), "is for riscv64, and this host is " + runtime.GOARCH},
		{"a text", []byte("#!/bin/sh\necho shoal 1\n"), 0, "", Own(), "is not a Linux binary"},
		{"nothing", nil, 0, "", Own(), "is not a Linux binary"},
		{"another program", sleeper, 0, "", Own(), "is not a Shoal binary"},
		{"too large", self, 1 << 60, "", Own(), "is too full"},
		{"too old", self, 0, "", newer, "too old"},
	} {
		t.Run(test.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "peer")
			if err := os.WriteFile(path, []byte("runs"), 0o755); err != nil {
				t.Fatal(err)
			}
			sum, err := digest(bytes.NewReader(test.content))
			if err != nil {
				t.Fatal(err)
			}
			if test.sum != "" {
				sum = test.sum
			}
			size := int64(len(test.content))
			if test.size != 0 {
				size = test.size
			}
			next, err := Stage(t.Context(), path, bytes.NewReader(test.content), size, sum, test.now)
			if there, err := os.ReadFile(path); err != nil || string(there) != "runs" {
				t.Errorf("the program that runs is now %.20q, %v", there, err)
			}
			if test.want == "" {
				if err != nil || next.Version != "abc1234" || next.Digest != sum {
					t.Errorf("%+v, %v", next, err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v, want %q", err, test.want)
			}
			if _, err := os.Stat(path + Next); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("something is left: %v", err)
			}
		})
	}
}

func TestStageAcceptsOnlyNeighboringReleases(t *testing.T) {
	self, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	sum, err := digest(bytes.NewReader(self))
	if err != nil {
		t.Fatal(err)
	}
	for level, want := range map[protocol.Level]string{
		protocol.Oldest - 1:  "restore a backup that it took",
		protocol.Oldest:      "",
		protocol.Current + 1: "",
		protocol.Current + 2: fmt.Sprintf("Upgrade to %s first", protocol.Current+1),
	} {
		t.Setenv(aboutVariable, fmt.Sprintf(`{"level": %d}`, level))
		_, err := Stage(t.Context(), filepath.Join(t.TempDir(), "peer"), bytes.NewReader(self), int64(len(self)), sum, Own())
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", level, err, want)
		}
	}
}
