package disk

import (
	"bufio"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"shoal/internal/testkit/testseed"
	"shoal/runtime/replvol/protocol"
)

const manyExtents = fewStale + 2*regionSize

// crashed returns the directories of a replica that died with all extents dirty. Block 3 of each has the extent's number plus one.
func crashed(t *testing.T) (root, cache string) {
	root = t.TempDir()
	cache = filepath.Join(root, "cache")
	must(t, os.Mkdir(cache, 0o700))
	d := fresh(t, root)
	defer d.Close()
	must(t, d.Grow(manyExtents*extentSize))
	var dirty []protocol.Extent
	for x := range protocol.Extent(manyExtents) {
		dirty = append(dirty, x)
		_, err := d.image.WriteAt(bytes.Repeat([]byte{byte(x + 1)}, Block), offsetOf(x)+3*Block) // Do would allocate whole extents
		must(t, err)
	}
	do(t, d, save(dirty...))
	return root, cache
}

func reopen(t *testing.T, root, cache string) (*Disk, protocol.Stored) {
	d, stored, err := OpenCached(root, cache, label)
	must(t, err)
	return d, stored
}

// die closes a replica's files, and leaves its state cache.
func die(t *testing.T, d *Disk) {
	must(t, errors.Join(d.cache.file.Close(), d.recent.file.Close()))
	d.cache, d.recent = nil, nil
	must(t, d.Close())
}

func countStale(d *Disk) int { return len(slices.Collect(d.stale.extents.All())) }

func TestRecoveryReadsExtentsWhenTheyAreUsed(t *testing.T) {
	root, cache := crashed(t)
	d, _ := reopen(t, root, cache)
	defer d.Close()
	do(t, d, protocol.Op{Kind: protocol.OpWrite, Extent: 9, Version: protocol.Version{Epoch: 2}}, syncAll, lazySave())
	if n := countStale(d); n != manyExtents {
		t.Fatalf("%d extents were read to open the replica and mark it clean", manyExtents-n)
	}
	do(t, d, lazySave(1), write(1, 0, 200, 1))
	if at(t, d, 1, 3) != 2 || at(t, d, 2, 3) != 3 || countStale(d) != manyExtents-2 {
		t.Errorf("a write and a read leave %d stale extents", countStale(d))
	}
	must(t, d.Recompute(func() bool { return true }))
	if durable, err := peek(d.dir); err != nil || len(durable.Loose) > 0 || countStale(d) > 0 {
		t.Errorf("regions %v stay loose: %v", durable.Loose, err)
	}
	flip(t, d.image.Name(), offsetOf(7)+3*Block)
	if err := d.Read(Buffer(Block), offsetOf(7)+3*Block); !errors.Is(err, ErrLost) {
		t.Errorf("corruption after the recovery: %v", err)
	}
}

// Whenever a recovery is interrupted by a further crash, no block looks corrupt.
func TestCrashesDuringRecovery(t *testing.T) {
	chance := testseed.Rand(t)
	for range 8 {
		root, cache := crashed(t)
		d, stored := reopen(t, root, cache)
		dirty := stored.State.Dirty
		var content [manyExtents]byte
		for n := range 12 {
			switch x := protocol.Extent(chance.IntN(manyExtents)); chance.IntN(7) {
			case 0:
				dirty = dirty[min(int(x), len(dirty)):]
				do(t, d, syncAll, lazySave(dirty...))
			case 1:
				if !slices.Contains(dirty, x) {
					dirty = append(slices.Clip(dirty), x)
					do(t, d, lazySave(dirty...))
				}
				fallthrough
			case 2:
				content[x] = byte(n + 1)
				do(t, d, write(x, 0, content[x], uint64(n+1)))
			case 3:
				do(t, d, protocol.Op{Kind: protocol.OpRead, Extent: x}, save(dirty...))
			case 4:
				must(t, d.Recompute(func() bool { return chance.IntN(8) > 0 }))
			case 5:
				die(t, d)
				d, stored = reopen(t, root, cache)
				dirty = stored.State.Dirty
			default:
				must(t, d.Close()) // which discards the state cache
				d, stored = reopen(t, root, cache)
				dirty = stored.State.Dirty
			}
		}
		for x := range protocol.Extent(manyExtents) {
			if at(t, d, x, 0) != content[x] || at(t, d, x, 3) != byte(x+1) {
				t.Fatalf("extent %d has other data", x)
			}
		}
		must(t, d.Close())
	}
}

// Only a lazy save has marked the extents clean.
func TestStaleExtentsStayListedWhenTheyAreClean(t *testing.T) {
	root, cache := crashed(t)
	d, stored := reopen(t, root, cache)
	do(t, d, syncAll, lazySave(stored.State.Dirty[1:]...))
	die(t, d)
	d, stored = reopen(t, root, cache)
	defer d.Close()
	if slices.Contains(stored.State.Dirty, 0) || len(d.Saved().Loose) != manyExtents/regionSize || at(t, d, 0, 3) != 1 {
		t.Errorf("%+v", d.Saved())
	}
}

func TestRecomputedChecksumsAreSyncedBeforeTheirRegionIsDropped(t *testing.T) {
	root, cache := crashed(t)
	d, _ := reopen(t, root, cache)
	do(t, d, syncAll, lazySave())
	at(t, d, 0, 3)
	must(t, d.index.Close())
	if err := d.save(func(*Saved) {}); err == nil {
		t.Error("the save has not synced the index")
	}
	_ = d.Close() // it fails for the index
}

// According to its stale checksums the extent is empty, and a discard frees all of an empty extent.
func TestDiscardDuringRecoveryKeepsTheOtherBlocks(t *testing.T) {
	root, cache := crashed(t)
	d, _ := reopen(t, root, cache)
	defer d.Close()
	do(t, d, protocol.Op{Kind: protocol.OpWrite, Extent: 4, Data: protocol.Hole(Block)})
	if got := at(t, d, 4, 3); got != 5 {
		t.Errorf("another block reads %d", got)
	}
}

func TestExportDuringRecovery(t *testing.T) {
	root, cache := crashed(t)
	d, _ := reopen(t, root, cache)
	defer d.Close()
	export, err := d.Export(root, Since{})
	must(t, err)
	do(t, d, write(5, 3, 0, 1))
	var stream bytes.Buffer
	must(t, export.Write(&stream))
	reader := bufio.NewReader(&stream)
	must(t, ReadHead(reader, &Head{}))
	seen := 0
	must(t, ReadExtents(reader, manyExtents*extentSize, func(x protocol.Extent, data []byte) error {
		if data[3*Block] == byte(x+1) {
			seen++
		}
		return nil
	}))
	if seen != manyExtents {
		t.Errorf("%d of %d extents are intact", seen, manyExtents)
	}
}

func TestLostBlockStaysLostWhileItsChecksumIsStale(t *testing.T) {
	root, cache := crashed(t)
	d, _ := reopen(t, root, cache)
	lost := protocol.Op{Kind: protocol.OpWrite, Extent: 1, Data: lostMarker, Copied: true}
	literal := protocol.Op{Kind: protocol.OpWrite, Extent: 1, Offset: Block, Data: lostMarker}
	do(t, d, lost, literal)
	die(t, d)
	d, _ = reopen(t, root, cache)
	defer d.Close()
	do(t, d, syncAll, lazySave())
	data, _, err := d.Extent(1)
	must(t, err)
	if _, isLiteral := splitTrailer(data); isLiteral(0) || !isLiteral(1) || !errors.Is(d.Read(Buffer(Block), offsetOf(1)), ErrLost) {
		t.Error("a lost block and a pod's marker are confused")
	}
}

func TestRecentWritesSurviveOnlyACrashOfTheServer(t *testing.T) {
	root, cache := crashed(t)
	var notes []protocol.RecentWrite
	for n := range uint64(maxNotes + 100) {
		notes = append(notes, protocol.RecentWrite{Extent: protocol.Extent(n % 7), After: protocol.Version{Epoch: 1, Written: n}, InImage: n / 2})
	}
	for name, c := range map[string]struct {
		end  func(*Disk)
		want []protocol.RecentWrite
	}{
		"crash": {func(d *Disk) { die(t, d) }, slices.Concat(notes[maxNotes:], notes[100:maxNotes])},
		"close": {func(d *Disk) { must(t, d.Close()) }, nil},
		"crash without a state cache": {func(d *Disk) {
			must(t, os.Remove(d.cache.file.Name()))
			die(t, d)
		}, nil},
		"crash after a note that failed": {func(d *Disk) {
			readOnly, err := os.Open(d.recent.file.Name())
			must(t, errors.Join(err, d.recent.file.Close()))
			d.recent.file = readOnly
			must(t, d.NoteRecent(notes[:1]))
			die(t, d)
		}, nil},
	} {
		d, _ := reopen(t, root, cache)
		for batch := range slices.Chunk(notes, 300) {
			must(t, d.NoteRecent(batch))
		}
		c.end(d)
		d, stored := reopen(t, root, cache)
		must(t, d.Close())
		if !slices.Equal(stored.Recent, c.want) {
			t.Errorf("%s: %d notes, want %d", name, len(stored.Recent), len(c.want))
		}
	}
}
