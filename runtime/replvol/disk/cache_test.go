package disk

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"shoal/runtime/replvol/protocol"
)

// The cache extends its text instead of encoding it again, which must give the same state.
func TestCacheEncodesIncrementally(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := &stateCache{identity: []byte(`"cluster":"c","volume":"v","copy":1}`)}
		s := Saved{Label: label, Size: MaxSize}
		for range rapid.IntRange(1, 20).Draw(t, "saves") {
			from := rapid.SampledFrom([]int{0, 0, len(s.Dirty) / 2, len(s.Dirty)}).Draw(t, "cleaned")
			added := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) protocol.Extent {
				return protocol.Extent(rapid.IntRange(0, s.extents()-1).Draw(t, "extent"))
			}), 0, 3).Draw(t, "added")
			s.Dirty = slices.Concat(s.Dirty[from:], added)
			s.Serial = rapid.Uint64().Draw(t, "serial")
			s.Has = protocol.Version{Epoch: protocol.Epoch(rapid.Uint64().Draw(t, "epoch")), Written: rapid.Uint64().Draw(t, "written")}
			got, err := decodeSlot(c.encode(&s))
			if err != nil || got.Label != s.Label || got.Serial != s.Serial || got.Has != s.Has || !slices.Equal(got.Dirty, s.Dirty) {
				t.Fatalf("%+v is read as %+v: %v", s, got, err)
			}
		}
	})
}

// The cache is overwritten in place, and the server may be killed halfway.
func TestTornCacheFallsBackToTheIntentSet(t *testing.T) {
	root := t.TempDir()
	cache := t.TempDir()
	must(t, fresh(t, root).Close())
	d, _, err := OpenCached(root, cache, label)
	must(t, err)
	path := filepath.Join(cache, label.dir())
	do(t, d, lazySave(1), write(1, 0, 7, 1))
	before, err := os.ReadFile(path)
	must(t, err)
	do(t, d, lazySave(1, 2))
	after, err := os.ReadFile(path)
	must(t, err)
	must(t, os.WriteFile(path, append(after[:slotHead:slotHead], before[slotHead:]...), 0o600))
	d, stored, err := OpenCached(root, cache, label)
	must(t, err)
	if len(stored.State.Dirty) != regionSize || at(t, d, 1, 0) != 7 {
		t.Errorf("%v are dirty", stored.State.Dirty)
	}
}

// A killed server stops writing at the end of a page. Only a spare copy of that very write may replace the slot.
func TestLongCacheSurvivesAnInterruptedWrite(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "cache"))
	must(t, err)
	defer file.Close()
	c := &stateCache{file: file, identity: []byte(`"cluster":"c","volume":"v","copy":1}`)}
	s := Saved{Label: label, Size: MaxSize}
	written := func(further int) []byte {
		for range further {
			s.Dirty = append(s.Dirty, protocol.Extent(10_000+len(s.Dirty)))
		}
		must(t, c.write(&s))
		text, err := os.ReadFile(file.Name())
		must(t, err)
		return text
	}
	before := written(1000)
	after := written(1)
	torn := slices.Concat(after[:Block], before[Block:spareAt], after[spareAt:])
	if got, err := decodeCache(torn); err != nil || !slices.Equal(got.Dirty, s.Dirty) {
		t.Errorf("%d of %d extents are dirty: %v", len(got.Dirty), len(s.Dirty), err)
	}
	if _, err := decodeCache(slices.Concat(after[:Block], before[Block:])); err == nil {
		t.Error("an outdated spare copy is used")
	}
}

// A region that was listed while the volume ended inside it does not cover what the volume gains.
func TestGrowthIsListedBeforeItIsWritten(t *testing.T) {
	root := t.TempDir()
	d := fresh(t, root)
	do(t, d, lazySave(testExtents-1))
	must(t, d.Grow(2*testExtents*extentSize))
	do(t, d, lazySave(testExtents-1, testExtents, 2*testExtents-1), write(testExtents, 0, 7, 1), write(2*testExtents-1, 0, 8, 2))
	d, stored, err := Open(root, label)
	must(t, err)
	listed := protocol.NewExtentSet(stored.State.Dirty)
	if !listed.Has(testExtents) || !listed.Has(2*testExtents-1) || at(t, d, testExtents, 0) != 7 || at(t, d, 2*testExtents-1, 0) != 8 {
		t.Errorf("%v are dirty", stored.State.Dirty)
	}
}

// Under scattered writes a server spends much of its time in the sync of a slot, so that is where a restart finds it.
func TestCacheIsCurrentWhileASlotIsSynced(t *testing.T) {
	root := t.TempDir()
	cache := t.TempDir()
	must(t, fresh(t, root).Close())
	d, _, err := OpenCached(root, cache, label)
	must(t, err)
	defer d.Close()
	next := &d.slots[(d.Saved().Serial+1)%2]
	must(t, (*next).Close())
	*next, err = os.OpenFile(os.DevNull, os.O_WRONLY, 0) // takes the write, and fails the sync
	must(t, err)
	if err := d.Do([]protocol.Op{lazySave(1)}, func(int, []byte) {}); err == nil {
		t.Fatal("the sync has succeeded")
	}
	text, err := os.ReadFile(filepath.Join(cache, label.dir()))
	must(t, err)
	if cached, err := decodeSlot(text); err != nil || cached.Serial != d.Saved().Serial {
		t.Errorf("the cache has %+v: %v", cached, err)
	}
}
