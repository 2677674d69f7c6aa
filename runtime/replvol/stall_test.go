package replvol

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

func TestStalledVolumeAsksForFailoverOnlyWithAStandby(t *testing.T) {
	place := control.Place{StateDir: t.TempDir()}
	v := &volume{s: &Server{Config: Config{Place: place, Log: slog.New(slog.DiscardHandler)}}, name: "data"}
	for _, c := range []struct {
		stalled, attached bool
		inSync            int
		want              bool
	}{
		{true, true, 2, true}, {false, true, 2, false}, {true, true, 3, true}, {true, true, 1, false}, {true, false, 2, false},
	} {
		if v.attachment, v.want.Record.InSync = nil, make([]protocol.CopyID, c.inSync); c.attached {
			v.attachment = &attachment{}
		}
		if v.markStalled(c.stalled); place.WantsFailover() != c.want {
			t.Errorf("%+v: it is %v", c, !c.want)
		}
	}
}

func TestAStallEndsWithTheBlockedWrite(t *testing.T) {
	d, err := disk.Create(t.TempDir(), disk.Label{Cluster: "cluster", Volume: "data", Copy: 1}, protocol.ExtentSize)
	if err != nil {
		t.Fatal(err)
	}
	server := &Server{Config: Config{Log: slog.New(slog.DiscardHandler)}}
	v, err := newVolume(server, d, protocol.Stored{ID: 1, Versions: make([]protocol.Version, 1)}, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	defer v.close()
	reported := func() control.Status {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.told
	}
	d.AwaitSpace(func() bool {
		if status := reported(); !status.Full || status.Stalled != "" {
			t.Errorf("before the timeout: %+v", status)
		}
		v.with(func() { v.stall.fullSince -= fullTimeout })
		if status := reported(); status.Stalled != control.DiskFull {
			t.Errorf("after the timeout: %+v", status)
		}
		return false
	})
	if status := reported(); status.Stalled != "" {
		t.Errorf("after the write: %+v", status)
	}
	polling.Soon(t, "the disk no longer counts as full", func(context.Context) error {
		if reported().Full {
			return errors.New("it is reported as full")
		}
		return nil
	})
}
