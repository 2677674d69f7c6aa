package disk

import (
	"bufio"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"shoal/runtime/replvol/protocol"
)

const testExtents = 40 // more than two regions

var label = Label{Cluster: "c", Volume: "v", Copy: 1}

func must(t rapid.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fresh creates a replica and opens it.
func fresh(t rapid.TB, root string) *Disk {
	d, err := Create(root, label, testExtents*extentSize)
	must(t, err)
	must(t, d.Commit())
	d, _, err = Open(root, label)
	must(t, err)
	return d
}

func do(t rapid.TB, d *Disk, ops ...protocol.Op) {
	t.Helper()
	ended := 0
	must(t, d.Do(ops, func(n int, _ []byte) { ended += n }))
	if ended != len(ops) {
		t.Fatalf("%d of %d operations have ended", ended, len(ops))
	}
}

func write(x protocol.Extent, block int, value byte, written uint64) protocol.Op {
	return protocol.Op{
		Kind: protocol.OpWrite, Extent: x, Offset: uint32(block * Block), Data: bytes.Repeat([]byte{value}, Block),
		Version: protocol.Version{Epoch: 1, Written: written},
	}
}

func save(dirty ...protocol.Extent) protocol.Op {
	return protocol.Op{Kind: protocol.OpSave, State: protocol.State{Promised: 1, Dirty: dirty}}
}

var syncAll = protocol.Op{Kind: protocol.OpSync}

func at(t rapid.TB, d *Disk, x protocol.Extent, block int) byte {
	t.Helper()
	p := Buffer(Block)
	must(t, d.Read(p, offsetOf(x)+int64(block)*Block))
	return p[0]
}

// After any sequence of operations and crashes, every block matches its checksum, and the versions that the protocol relies on are present.
func TestACrashLooksLikeNoDamage(t *testing.T) {
	base := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		root, err := os.MkdirTemp(base, "")
		must(t, err)
		defer os.RemoveAll(root)
		d := fresh(t, root)
		var dirty []protocol.Extent
		content, versions, durable := map[protocol.Extent]byte{}, map[protocol.Extent]uint64{}, map[protocol.Extent]uint64{}
		var ops []protocol.Op
		for n := range uint64(rapid.IntRange(1, 25).Draw(t, "steps")) {
			switch x := protocol.Extent(rapid.IntRange(0, testExtents-1).Draw(t, "extent")); rapid.IntRange(0, 6).Draw(t, "what") {
			case 0, 1:
				if !slices.Contains(dirty, x) {
					dirty = append(slices.Clip(dirty), x)
					ops = append(ops, save(dirty...))
				}
				fallthrough
			case 2:
				content[x], versions[x] = byte(n+1), n+1
				delete(durable, x)
				ops = append(ops, write(x, 3, byte(n+1), n+1))
			case 3:
				content[x], versions[x] = 0, n+1
				delete(durable, x)
				ops = append(ops, protocol.Op{Kind: protocol.OpWrite, Extent: x, Data: protocol.Hole(8 * Block), Version: write(x, 0, 0, n+1).Version})
			case 4:
				for x, version := range versions {
					if !slices.Contains(dirty, x) {
						durable[x] = version
					}
				}
				ops = append(ops, syncAll)
			case 5:
				for _, x := range dirty[:len(dirty)/2] {
					durable[x] = versions[x]
				}
				dirty = dirty[len(dirty)/2:]
				ops = append(ops, save(dirty...))
			default:
				do(t, d, ops...)
				ops = nil
			}
		}
		do(t, d, ops...)
		must(t, d.Close())
		d, stored, err := Open(root, label)
		must(t, err)
		defer d.Close()
		for x, value := range content {
			if got := at(t, d, x, 3); got != value {
				t.Fatalf("extent %d has %d, not %d", x, got, value)
			}
		}
		for x, version := range durable {
			if stored.Versions[x].Written != version {
				t.Fatalf("extent %d has version %+v, not %d", x, stored.Versions[x], version)
			}
		}
		if !slices.Equal(stored.State.Dirty, dirty) {
			t.Fatalf("%v are dirty, not %v", stored.State.Dirty, dirty)
		}
	})
}

func flip(t *testing.T, path string, at int64) {
	t.Helper()
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer file.Close()
	b := []byte{0}
	_, err = file.ReadAt(b, at)
	must(t, err)
	_, err = file.WriteAt([]byte{b[0] ^ 1}, at)
	must(t, err)
}

func TestDamageIsMendedOrNamed(t *testing.T) {
	d, other := fresh(t, t.TempDir()), fresh(t, t.TempDir())
	for _, one := range []*Disk{d, other} {
		do(t, one, write(1, 0, 7, 1), write(1, 1, 8, 2), write(1, 2, 9, 3), syncAll)
	}
	_, sums := indexOffsets(1)
	flip(t, d.image.Name(), offsetOf(1)+5)
	flip(t, d.index.Name(), sums+4)
	if err := d.Read(Buffer(Block), offsetOf(1)); !errors.Is(err, ErrLost) || at(t, d, 1, 2) != 9 {
		t.Errorf("without another copy: %v", err)
	}
	inSync := false
	d.Fetch = func(x protocol.Extent) []Witness {
		data, _, err := other.Extent(x)
		must(t, err)
		return []Witness{{data, inSync}}
	}
	if err := d.Read(Buffer(Block), offsetOf(1)+Block); at(t, d, 1, 0) != 7 || !errors.Is(err, ErrLost) {
		t.Errorf("a copy that is behind vouches for a block: %v", err)
	}
	inSync = true
	must(t, d.Scrub(5, func() bool { return true }))
	if s := d.Saved(); at(t, d, 1, 1) != 8 || s.Mended != 2 || s.Lost != 0 || s.Scrubbed != 5 {
		t.Errorf("%+v", s)
	}

	// A lost block stays lost on a replica that is copied from this one.
	d.Fetch = nil
	flip(t, d.image.Name(), offsetOf(1)+5)
	must(t, d.Do([]protocol.Op{{Kind: protocol.OpRead, Extent: 1}}, func(_ int, data []byte) {
		do(t, other, protocol.Op{Kind: protocol.OpWrite, Extent: 1, Data: data, Copied: true})
	}))
	if err := other.Read(Buffer(Block), offsetOf(1)); !errors.Is(err, ErrLost) || at(t, other, 1, 1) != 8 {
		t.Errorf("the damage has got a sum that fits: %v", err)
	}
}

func TestALostIndexCostsNoBlock(t *testing.T) {
	root := t.TempDir()
	d := fresh(t, root)
	has := save()
	has.State.Has = protocol.Version{Epoch: 1, Written: 5}
	do(t, d, write(1, 3, 7, 1), write(3, 0, 8, 2), syncAll, has)
	must(t, d.index.Truncate(0))
	d, stored, err := Open(root, label)
	must(t, err)
	if want := []protocol.Version{{}, has.State.Has, {}, has.State.Has}; !slices.Equal(stored.Versions[:4], want) {
		t.Errorf("a new copy would be sent %v", stored.Versions[:4])
	}
	inSync, theirs := false, protocol.Hole(extentSize)
	d.Fetch = func(protocol.Extent) []Witness { return []Witness{{theirs, inSync}} }
	if at(t, d, 1, 3) != 7 || at(t, d, 3, 0) != 8 {
		t.Error("blocks are gone")
	}

	// Damage to the checksums alone is not detected until they are used.
	theirs, _, err = d.Extent(1)
	must(t, errors.Join(err, d.index.putSums(1, 0, make([]uint32, blocks))))
	whole, theirs := theirs, protocol.Hole(extentSize)
	if err := d.Read(Buffer(Block), offsetOf(1)+3*Block); !errors.Is(err, ErrLost) {
		t.Errorf("a copy that is being made has overwritten a block: %v", err)
	}
	inSync = true
	theirs = whole
	if at(t, d, 1, 3) != 7 {
		t.Error("the checksum is not repaired")
	}
}

func TestADamagedVersionCountsAsDirty(t *testing.T) {
	root := t.TempDir()
	d := fresh(t, root)
	do(t, d, write(2, 0, 7, 1), syncAll, save())
	version, _ := indexOffsets(2)
	flip(t, d.index.Name(), version)
	d, stored, err := Open(root, label)
	must(t, err)
	if !slices.Equal(stored.State.Dirty, []protocol.Extent{2}) || at(t, d, 2, 0) != 7 {
		t.Errorf("%+v", stored.State)
	}
}

func TestWhatIsNotOursIsLeftAlone(t *testing.T) {
	root := t.TempDir()
	d := fresh(t, root)
	do(t, d, save(4))
	newest, older := d.slots[d.Saved().Serial%2].Name(), d.slots[1-d.Saved().Serial%2].Name()
	flip(t, newest, int64(slotHead)+3)
	if _, stored, err := Open(root, label); err != nil || len(stored.State.Dirty) != 0 {
		t.Errorf("after a torn save: %+v, %v", stored.State, err)
	}
	foreign := Label{Cluster: "other", Volume: "v", Copy: 1}
	if _, _, err := Open(root, foreign); !errors.Is(err, ErrForeign) || Delete(root, foreign) != nil {
		t.Errorf("of another cluster: %v", err)
	}
	flip(t, older, int64(slotHead)+3)
	if _, _, err := Open(root, label); !errors.Is(err, ErrDamaged) {
		t.Errorf("without a state: %v", err)
	}
	must(t, os.WriteFile(older, append([]byte(magic), bytes.Repeat([]byte{Format + 1}, 20)...), 0o600))
	if _, _, err := Open(root, label); !errors.Is(err, ErrForeign) || Delete(root, label) != nil {
		t.Errorf("of a newer format: %v", err)
	}
	if found, err := List(root); len(found) != 1 || found[0].Volume != "v" || !errors.Is(found[0].Err, ErrForeign) {
		t.Errorf("%+v, %v", found, err)
	}
}

func TestFillsAndExportsHaveTheirMoment(t *testing.T) {
	root := t.TempDir()
	d := fresh(t, root)
	export := func(since Since, meanwhile ...protocol.Op) (has map[protocol.Extent]byte, next Since) {
		e, err := d.Export(root, since)
		must(t, err)
		do(t, d, meanwhile...)
		var out bytes.Buffer
		must(t, e.Write(&out))
		var head Head
		stream, has := bufio.NewReader(&out), map[protocol.Extent]byte{}
		must(t, ReadHead(stream, &head))
		must(t, ReadExtents(stream, head.Size, func(x protocol.Extent, data []byte) error { has[x] = data[0]; return nil }))
		return has, head.Next
	}
	do(t, d, write(0, 0, 1, 1), write(1, 0, 2, 2), syncAll, save(2), write(2, 0, 3, 3))
	clone := Label{Volume: "clone", Copy: 1}
	to, err := Create(root, clone, 2*testExtents*extentSize)
	must(t, err)
	fill := d.Mark(to)
	whole, next := export(Since{}, save(2, 1, 5), write(1, 0, 4, 4), write(5, 0, 5, 5), syncAll)
	// A failover reverts the last write of extent 2, and its version.
	do(t, d, write(2, 0, 0, 0), syncAll, save())
	changes, next := export(next)
	none, _ := export(next)
	if len(whole) != 3 || whole[1] != 2 || whole[2] != 3 || len(changes) != 3 || changes[1] != 4 || changes[5] != 5 || len(none) > 0 {
		t.Errorf("all: %v, then %v, then %v", whole, changes, none)
	}
	must(t, fill.Run(func() bool { return true }))
	to, stored, err := Open(root, clone)
	must(t, err)
	if at(t, to, 1, 0) != 2 || at(t, to, 2, 0) != 3 || at(t, to, 5, 0) != 0 || stored.Versions[1] != filled || stored.State.Has != filled {
		t.Errorf("%+v", stored.State)
	}
	if left, _ := filepath.Glob(filepath.Join(root, unfinished+"*")); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}

func FuzzSlot(f *testing.F) {
	f.Add(encodeSlot(&Saved{Label: label, Serial: 1, Size: extentSize, Dirty: []protocol.Extent{0}})[:200])
	f.Fuzz(func(t *testing.T, slot []byte) {
		if s, err := decodeSlot(slot); err == nil && (checkSize(s.Size) != nil || len(s.Dirty) > 0 && int(slices.Max(s.Dirty)) >= s.extents()) {
			t.Errorf("%+v", s)
		}
	})
}

func FuzzExport(f *testing.F) {
	f.Add([]byte("{\"size\":2097152}\n\x01\x00\x00\x00\x02\x00\x00\x00\x00\x03"))
	f.Fuzz(func(t *testing.T, text []byte) {
		var head Head
		stream := bufio.NewReader(bytes.NewReader(text))
		err := ReadHead(stream, &head)
		if err == nil {
			err = ReadExtents(stream, head.Size, func(x protocol.Extent, data []byte) error {
				if offsetOf(x) >= head.Size || len(data) != extentSize && len(data) != extentSize+protocol.TrailerSize {
					t.Errorf("%d bytes for extent %d of %d bytes", len(data), x, head.Size)
				}
				return nil
			})
		}
		if err != nil && !errors.Is(err, ErrExport) {
			t.Error(err)
		}
	})
}
