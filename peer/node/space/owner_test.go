package space

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/internal/diskspace"
	"shoal/internal/scheduled"
)

const tick = 10 * time.Second

// stocked is a disk of 100 GiB, half free, with 1 GiB of each kind of data. Its images have been idle for an hour.
func stocked(t *testing.T, thresholds diskspace.ImageThresholds) *model {
	m := newModel(t, 100*gib, thresholds)
	m.addImage("cached", gib, true)
	m.addImage("imported", gib, false)
	m.addImage("needed", gib, true)
	m.needed["needed"] = true
	for range 64 {
		m.logs.add(m.now, 16*mib)
		m.history.add(m.now, 16*mib)
	}
	m.kept.add(m.now, gib)
	m.leaveFree(50 * gib)
	m.round(0)
	m.round(time.Hour)
	return m
}

func (m *model) wantImages(want ...string) {
	m.t.Helper()
	if got := m.imageIDs(); !slices.Equal(got, want) {
		m.t.Errorf("the node has the images %q, want %q", got, want)
	}
}

func TestOrderOnAFillingDisk(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	var order []string
	note := func(step string, happened bool) {
		if happened && !slices.Contains(order, step) {
			order = append(order, step)
		}
	}
	for evict := false; !evict; {
		m.fixed += 100 * mib
		lost, events := m.logs.lost+m.history.lost, len(m.events)
		evict = m.round(tick)
		note("cache", m.images["cached"] == nil)
		note("warning", slices.Contains(m.events, ReasonLow))
		note("refusal", errors.Is(m.owner.Reserve(t.Context(), 1, 0), diskspace.ErrFull))
		note("kept images", m.images["imported"] == nil || m.images["needed"] == nil)
		note("logs", m.logs.lost > 0)
		note("history", m.history.lost > 0)
		note("kept volumes", m.kept.lost > 0)
		note("eviction", evict)
		if m.logs.lost+m.history.lost == lost {
			continue
		}
		if m.free() > m.marks().TrimTarget()+16*mib {
			t.Errorf("%d MiB more were trimmed than were missing", (m.free()-m.marks().TrimTarget())/mib)
		}
		if len(m.events) == events {
			t.Error("data was trimmed without an event")
		}
	}
	want := []string{"cache", "warning", "refusal", "kept images", "logs", "history", "kept volumes", "eviction"}
	if !slices.Equal(order, want) {
		t.Errorf("the order is %q, want %q", order, want)
	}
	for _, reason := range []string{ReasonImagesRemoved, ReasonKeptRemoved, ReasonLogsTrimmed, ReasonHistoryTrimmed} {
		if !slices.Contains(m.events, reason) {
			t.Errorf("there is no event %s", reason)
		}
	}
	m.leaveFree(50 * gib)
	if m.round(tick) || m.owner.Pressure() {
		t.Error("the pressure outlasts the shortage")
	}
}

// The kubelet has evicted pods before it removed unused images: https://github.com/kubernetes/kubernetes/issues/129616
func TestSuddenShortageCostsOnlyCaches(t *testing.T) {
	for _, lag := range []bool{false, true} {
		m := stocked(t, diskspace.ImageThresholds{})
		m.lag = lag
		m.addImage("pulled just now", gib, true)
		m.leaveFree(m.marks().Evict - 3*gib/2)
		if m.round(tick) || m.owner.Pressure() || m.logs.lost > 0 {
			t.Errorf("lag %v: pressure %v, and %d bytes of logs are lost", lag, m.owner.Pressure(), m.logs.lost)
		}
		m.wantImages("imported", "needed")
	}
}

func TestWithoutScheduledWorkOnlyPressureRemovesImages(t *testing.T) {
	t.Setenv(scheduled.Variable, string(scheduled.Off))
	m := stocked(t, diskspace.ImageThresholds{})
	m.leaveFree(m.marks().Alert - mib)
	m.round(2 * maxIdle)
	m.wantImages("cached", "imported", "needed")
	m.leaveFree(m.marks().Evict - mib)
	m.round(tick)
	m.wantImages("imported", "needed")
}

func TestRegistryGarbageGoesBeforeLogs(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	for burst := range 2 { // the second comes within registryPause
		m.leaveFree(50 * gib)
		for n := 20 * burst; n < 20*burst+20; n++ {
			if err := m.registry.push("web", n, []diskspace.Layer{{Key: fmt.Sprint(n), Bytes: gib}}); err != nil {
				t.Fatal(err)
			}
		}
		m.leaveFree(m.marks().Evict - 5*gib)
		m.round(tick)
		if m.owner.Pressure() || m.logs.lost > 0 {
			t.Errorf("burst %d: pressure %v, and %d bytes of logs are lost", burst, m.owner.Pressure(), m.logs.lost)
		}
	}
	m.wantImages("imported", "needed")
}

// The kubelet has not stopped at its low threshold: https://github.com/kubernetes/kubernetes/issues/92925
func TestCollectionEndsAtTheTargetWithSharedLayers(t *testing.T) {
	m := newModel(t, 100*gib, diskspace.ImageThresholds{})
	for n := range 100 {
		id := fmt.Sprintf("build-%02d", n)
		m.addImage(id, gib/4, true)
		m.images[id].Layers = append(m.images[id].Layers, diskspace.Layer{Key: "base", Bytes: 5 * gib})
		m.round(time.Minute)
	}
	m.leaveFree(m.marks().Collect - 1)
	m.round(time.Hour)
	if extra := m.free() - m.marks().Target; extra < 0 || extra >= gib/4 || m.images["build-00"] != nil || m.images["build-99"] == nil {
		t.Errorf("collection has ended %d MiB above its target, with the images %q", extra/mib, m.imageIDs())
	}
}

// k3s has collected imported images: https://github.com/k3s-io/k3s/issues/8781
func TestImagesThatCannotBePulledStayUntilPressure(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	m.round(365 * day)
	m.wantImages("imported", "needed")
	m.leaveFree(m.marks().Evict)
	m.round(tick)
	if err := m.owner.Reserve(t.Context(), 1, mib); !errors.Is(err, diskspace.ErrFull) {
		t.Errorf("a write at the eviction threshold: %v", err)
	}
	m.wantImages("imported", "needed")
	m.leaveFree(m.marks().Evict - 1)
	m.round(tick)
	m.wantImages()
}

func TestUnreadableClusterKeepsImagesUntilPressure(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	m.unreachable = true
	m.leaveFree(m.marks().Evict + 1)
	m.round(tick)
	m.wantImages("cached", "imported", "needed")
	if _, err := m.owner.Prune(t.Context(), false); err == nil {
		t.Error("a prune guesses which images can be pulled again")
	}
	m.leaveFree(m.marks().Evict - 1)
	m.round(tick)
	if m.logs.lost > 0 {
		t.Error("logs were trimmed before unused images")
	}
	m.wantImages()
}

// Nomad has forgotten its images at a restart: https://github.com/hashicorp/nomad/issues/9549
func TestImagesOfAnEarlierProcessAreCollected(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	m.restart(diskspace.ImageThresholds{})
	m.leaveFree(m.marks().Refuse)
	if err := m.owner.Reserve(t.Context(), 1, gib/2); err != nil {
		t.Error(err)
	}
	m.wantImages("imported", "needed")
}

func TestExplicitThresholds(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{High: 83, Low: 82})
	m.leaveFree(17*gib + mib)
	m.round(30 * day)
	m.wantImages("cached", "imported", "needed")
	m.leaveFree(17 * gib)
	m.round(tick)
	m.wantImages("imported", "needed")

	m = stocked(t, diskspace.ImageThresholds{High: 40, Low: 30})
	m.wantImages()

	m = stocked(t, diskspace.ImageThresholds{High: 100, Low: 80})
	m.leaveFree(m.marks().Refuse)
	m.round(30 * day)
	if err := m.owner.Reserve(t.Context(), 1, mib); !errors.Is(err, diskspace.ErrFull) || m.owner.Cached(1) != 0 {
		t.Errorf("without image collection, a write gets %v, and %d bytes count as available", err, m.owner.Cached(1))
	}
	m.wantImages("cached", "imported", "needed")
	m.leaveFree(m.marks().Evict - 1)
	m.round(tick)
	m.wantImages("imported", "needed")
}

func TestEvictionsWaitForKeptVolumesOnlyBriefly(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	m.unreachable = true // so the kept volume stays
	m.kept.add(m.now, 10*gib)
	m.leaveFree(5 * gib)
	if m.round(tick) || !m.owner.Pressure() || m.round(keptVolumeWait-time.Second) || !m.round(time.Second) {
		t.Error("the eviction does not come after the wait")
	}
	m = stocked(t, diskspace.ImageThresholds{})
	m.kept.add(m.now, 20*gib)
	m.leaveFree(gib)
	if !m.round(tick) {
		t.Error("the eviction waits although the disk is about to be full")
	}
}

func TestKeptVolumesAreDeletedOnlyIfThatEndsTheShortage(t *testing.T) {
	for name, test := range map[string]struct {
		free, kept int64
		paused     []string
		deleted    bool
	}{
		"pressure that it ends":             {free: 14 * gib, kept: 2 * gib, deleted: true},
		"pressure that stays":               {free: 14 * gib, kept: 4 << 10},
		"no shortage":                       {free: 16 * gib, kept: 10 * gib},
		"a paused pod of its namespace":     {free: 16 * gib, kept: 3 * gib, paused: []string{"shop"}, deleted: true},
		"a pod that would stay paused":      {free: 16 * gib, kept: gib, paused: []string{"shop"}},
		"a paused pod of another namespace": {free: 16 * gib, kept: 10 * gib, paused: []string{"blog"}},
	} {
		m := newModel(t, 100*gib, diskspace.ImageThresholds{})
		m.paused = test.paused
		m.kept.add(m.now, test.kept)
		m.leaveFree(test.free)
		m.round(tick)
		m.round(tick)
		if (m.kept.lost > 0) != test.deleted {
			t.Errorf("%s: %d bytes of kept volumes are deleted", name, m.kept.lost)
		}
	}
}

func TestNoKeptVolumeIsDeletedInVain(t *testing.T) {
	kept := []KeptVolume{{Name: "tiny", Bytes: 1, Inodes: 90}, {Name: "old", Bytes: 50, Inodes: 1}, {Name: "new", Bytes: 50, Inodes: 1}}
	for missing, want := range map[[2]int64]string{{40, 0}: "old", {60, 0}: "new old", {102, 0}: "", {-5, 80}: "tiny", {0, 100}: ""} {
		if got := strings.Join(enough(kept, missing[0], missing[1]), " "); got != want {
			t.Errorf("for %v bytes and inodes, %q are deleted; want %q", missing, got, want)
		}
	}
}

func TestLackOfInodes(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	m.fewInodes = func() bool { return m.images["cached"] != nil }
	m.round(tick)
	if m.owner.Pressure() || m.logs.lost > 0 {
		t.Error("a cached image has cost logs or caused pressure")
	}
	m.wantImages("imported", "needed")
	m.fewInodes = func() bool { return true }
	m.round(tick)
	if !m.owner.Pressure() || m.logs.bytes > 0 || len(m.images) > 0 {
		t.Errorf("pressure %v, with %d bytes of logs and the images %q", m.owner.Pressure(), m.logs.bytes, m.imageIDs())
	}
}

func TestFullDiskDoesNotScanTheClusterAllTheTime(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	m.leaveFree(m.marks().Evict)
	m.round(tick)
	m.leaveFree(m.marks().Evict)
	m.scans = 0
	for range 1000 {
		if m.owner.Reserve(t.Context(), 1, mib) == nil {
			t.Fatal("the write is admitted")
		}
	}
	for range 30 {
		m.round(tick)
	}
	if m.scans > 2 {
		t.Errorf("1000 refused writes and five minutes have read all workloads %d times", m.scans)
	}
}

func TestWriteLargerThanTheDiskRemovesNothing(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	if err := m.owner.Reserve(t.Context(), 1, 1<<63-1); !errors.Is(err, diskspace.ErrFull) {
		t.Error(err)
	}
	m.wantImages("cached", "imported", "needed")
}

// docker system df has counted the layers of running containers as reclaimable: https://github.com/docker/cli/issues/1751
func TestPruneFreesWhatTheReportSays(t *testing.T) {
	m := stocked(t, diskspace.ImageThresholds{})
	m.addImage("running", gib, true)
	m.images["running"].InUse = true
	for _, id := range []string{"running", "cached", "imported"} {
		m.images[id].Layers = append(m.images[id].Layers, diskspace.Layer{Key: "base", Bytes: 4 * gib})
	}
	for _, id := range []string{"cached", "needed"} {
		m.images[id].Layers = append(m.images[id].Layers, diskspace.Layer{Key: "old base", Bytes: 2 * gib})
	}
	uses, err := m.owner.ImageUses(t.Context())
	if err != nil || uses[diskspace.UsedImages] != 5*gib || uses[diskspace.CachedImages] != gib || uses[diskspace.KeptImages] != 4*gib {
		t.Fatalf("%v, %v", uses, err)
	}
	for _, kind := range []diskspace.Kind{diskspace.CachedImages, diskspace.KeptImages} {
		before := m.free()
		pruned, err := m.owner.Prune(t.Context(), kind == diskspace.KeptImages)
		if err != nil || pruned.Bytes != uses[kind] || m.free()-before != uses[kind] {
			t.Errorf("%s: %+v, %v; %d bytes were freed", kind, pruned, err, m.free()-before)
		}
	}
	m.wantImages("running")
}

func TestOverBudgetIsReportedHourly(t *testing.T) {
	m := newModel(t, 100*gib, diskspace.ImageThresholds{})
	for range 720 {
		m.owner.OverBudget(ReasonLogsTrimmed, mib)
		m.now = m.now.Add(tick)
	}
	m.owner.OverBudget(ReasonHistoryTrimmed, mib)
	if !slices.Equal(m.events, []string{ReasonLogsTrimmed, ReasonLogsTrimmed, ReasonHistoryTrimmed}) {
		t.Errorf("two hours have the events %q", m.events)
	}
}
