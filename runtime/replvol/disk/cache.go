package disk

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"shoal/runtime/replvol/protocol"
)

// spareAt is the offset of the spare copy in a state cache. The kernel ends the write of a killed process at the next page, so a slot of several
// pages can be torn. The next server would then compare the whole write-intent set while the pods are frozen.
const spareAt = 256 << 10

// stateCache is a file on tmpfs with the exact dirty list, of which the durable state has only a superset. It shortens the recovery
// if only the volume server restarts.
//
// The file is a slot like those of the durable state. It is written for each newly dirty extent, so its text is kept
// and extended instead of being re-encoded.
type stateCache struct {
	file     *os.File
	identity []byte            // the members of the JSON object that never change, and its closing brace
	listed   []protocol.Extent // the dirty list in text
	text     []byte            // the object up to the last of those extents
	slot     []byte
}

// openCache replaces the durable dirty list by the exact one, if the cache directory has one that belongs to the durable state. A replica works
// without a cache.
func (d *Disk) openCache(dir string) (exact bool, err error) {
	path := filepath.Join(dir, d.saved.dir())
	text, _ := os.ReadFile(path) // without it, decoding fails
	if cached, err := decodeCache(text); err == nil && cached.Label == d.saved.Label && cached.Serial == d.saved.Serial {
		d.saved.Has = cached.Has
		d.saved.Dirty = cached.Dirty
		exact = true
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return exact, removeFile(path)
	}
	label, _ := json.Marshal(d.saved.Label) // numbers and strings
	d.cache = &stateCache{file: file, identity: label[1:]}
	return exact, d.cache.write(&d.saved)
}

// decodeCache replaces a torn slot by the spare copy, if their headers show that the interrupted write had the same content.
func decodeCache(text []byte) (Saved, error) {
	s, err := decodeSlot(text)
	if err != nil && len(text) > spareAt && bytes.HasPrefix(text[spareAt:], text[:slotHead]) {
		return decodeSlot(text[spareAt:])
	}
	return s, err
}

// write updates the cache, or removes it if the update fails. A nil cache does nothing. The caller holds Disk.saving.
func (c *stateCache) write(s *Saved) error {
	if c == nil {
		return nil
	}
	slot := c.encode(s)
	if len(slot) > Block && len(slot) <= spareAt {
		_, _ = c.file.WriteAt(slot, spareAt) // an incomplete copy is never used
	}
	if _, err := c.file.WriteAt(slot, 0); err != nil {
		return removeFile(c.file.Name())
	}
	return nil
}

func (c *stateCache) encode(s *Saved) []byte {
	if len(c.listed) == 0 || !extends(s.Dirty, c.listed) {
		c.listed = nil
		c.text = []byte(`{"hot":[`)
		c.slot = nil // it may be large after a recovery
	}
	for i := len(c.listed); i < len(s.Dirty); i++ {
		if i > 0 {
			c.text = append(c.text, ',')
		}
		c.text = strconv.AppendUint(c.text, uint64(s.Dirty[i]), 10)
	}
	c.listed = s.Dirty
	text := fmt.Appendf(c.text, `],"has":{"Epoch":%d,"Written":%d},"serial":%d,"size":%d,%s`,
		s.Has.Epoch, s.Has.Written, s.Serial, s.Size, c.identity)
	c.text = text[:len(c.text)]
	c.slot = appendSlot(c.slot[:0], text)
	return c.slot
}

// discard closes and removes the file, if there is one.
func (c *stateCache) discard() error {
	if c == nil {
		return nil
	}
	return errors.Join(removeFile(c.file.Name()), c.file.Close())
}

// extends reports whether list starts with prefix.
func extends(list, prefix []protocol.Extent) bool {
	return len(list) >= len(prefix) && slices.Equal(list[:len(prefix)], prefix)
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
