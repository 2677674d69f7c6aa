package capture

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"os"
	"slices"

	"github.com/cespare/xxhash/v2"

	"shoal/internal/atomicfile"
	"shoal/runtime/filetree"
)

// Index describes what the streams of a directory hold so far, so that the next capture writes only changes. The zero value describes no streams.
type Index struct {
	Files  map[inode]*file
	LastID uint64
	// Listing is the checksum of the last entries.
	Listing uint64
}

// inode identifies a file. Device is 0 for that of the root, whose number may change at a reboot.
type inode struct{ Device, Number uint64 }

// file is a regular file as the streams have it. If an inode is reused, the new file is taken for changed contents.
type file struct {
	ID    uint64
	Stamp stamp
	// Stable says that the contents cannot change without a change of Stamp.
	Stable     bool
	Attributes []filetree.Attribute
	// Extents are in order. All others are zeros.
	Extents []extent

	pass    int  // the last one that has seen the file
	watched bool // by the tracer
	traced  bool // the tracer has all writes that the streams lack
}

// stamp is in bytes and nanoseconds.
type stamp struct{ Size, Born, Modified, Changed int64 }

type extent struct {
	Number int64
	// Sum is the checksum of the contents, or 0 after a part was replaced.
	Sum uint64
}

// invalidate notes that a part of an extent was written.
func (f *file) invalidate(number int64) {
	i, found := slices.BinarySearchFunc(f.Extents, number, func(x extent, number int64) int { return cmp.Compare(x.Number, number) })
	if !found {
		f.Extents = slices.Insert(f.Extents, i, extent{Number: number})
	}
	f.Extents[i].Sum = 0
}

// indexFormat seeds the checksum, so that an index of another format counts as damaged.
const indexFormat = 1

func indexSum(content []byte) uint64 { return xxhash.Sum64(content) + indexFormat }

// LoadIndex reads what [Index.Save] wrote.
func LoadIndex(path string) (*Index, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	end := len(content) - 8
	if end < 0 || binary.BigEndian.Uint64(content[end:]) != indexSum(content[:end]) {
		return nil, errors.New("the index is damaged")
	}
	index := &Index{}
	return index, gob.NewDecoder(bytes.NewReader(content[:end])).Decode(index)
}

// Save replaces a file with the index. The loss of that file only costs a full backup.
func (x *Index) Save(path string) error {
	var content bytes.Buffer
	if err := gob.NewEncoder(&content).Encode(x); err != nil {
		return err
	}
	return atomicfile.Write(path, binary.BigEndian.AppendUint64(content.Bytes(), indexSum(content.Bytes())), atomicfile.Volatile)
}
