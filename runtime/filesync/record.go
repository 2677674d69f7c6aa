package filesync

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"iter"
	"maps"
	"os"
	"path"

	"shoal/internal/rules/delivery"
	"shoal/runtime/filetree"
)

const (
	baseFile = filetree.SyncRecord
	// pendingFile is the next record during a delivery, and the last one after an import.
	pendingFile = filetree.SyncPending
	// maxBaseSize is in bytes.
	maxBaseSize = 128 << 20
)

// record is what a volume knows of its deliveries.
type record struct {
	base  tree
	marks marks
	// orders has the order of the last delivery, by the path of its rule.
	orders map[string]int64
	// created has the order of the delivery that created a file, or 0 if that is not recorded.
	created map[string]int64
	// recovered says that baseFile lacks the entries that came from pendingFile.
	recovered bool
}

// clone returns the start of the next record.
func (r record) clone() record {
	return record{base: maps.Clone(r.base), marks: maps.Clone(r.marks), orders: maps.Clone(r.orders), created: maps.Clone(r.created)}
}

// storedEntry is a value in baseFile. The order is in the same file as the base, so a crash cannot separate them.
type storedEntry struct {
	entry
	Order   int64 `json:"order,omitempty"`
	Mark    mark  `json:"mark,omitempty"`
	Created int64 `json:"created,omitempty"`
}

// readRecord takes a damaged record for none. Every file that differs from the source is then a conflict, and nothing is overwritten.
func readRecord(volume *os.Root, from string) (record, error) {
	r := record{base: tree{}, marks: marks{}, orders: map[string]int64{}, created: map[string]int64{}}
	var stored map[string]storedEntry
	if valid, err := readJSON(volume, from, &stored); !valid {
		return r, err
	}
	for name, e := range stored {
		if fs.ValidPath(name) && e.Kind != "" {
			r.base[name] = e.entry
			r.created[name] = e.Created
		}
		if fs.ValidPath(name) && e.Mark != "" {
			r.marks[name] = e.Mark
		}
		if fs.ValidPath(name) && e.Order > 0 {
			r.orders[name] = e.Order
		}
	}
	return r, nil
}

// loadRecord reads the record, with the entries of pendingFile that the volume matches. Otherwise the files of an interrupted delivery would
// count as a container's.
func (s *state) loadRecord(ctx context.Context) (err error) {
	if s.record, err = readRecord(s.volume, baseFile); err != nil {
		return err
	}
	pending, err := readRecord(s.volume, pendingFile)
	if err != nil || len(pending.base) == 0 {
		return err
	}
	have, err := scanVolume(ctx, s.volume, s.record.base, pending.base)
	if err != nil {
		return err
	}
	maps.DeleteFunc(s.record.base, func(name string, _ entry) bool { return pending.base[name].Kind == "" && have[name].Kind == "" })
	for name, e := range pending.base {
		if e.content == have[name].content && e.content != s.record.base[name].content {
			s.record.base[name] = e
			s.record.created[name] = pending.created[name]
			delete(s.record.marks, name)
		}
	}
	maps.Copy(s.record.marks, pending.marks)
	s.record.recovered = true
	return nil
}

// readJSON reports whether a file exists and is valid.
func readJSON(volume *os.Root, name string, into any) (bool, error) {
	f, err := openRegular(volume, name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	return json.NewDecoder(io.LimitReader(f, maxBaseSize)).Decode(into) == nil, nil
}

// orderAt returns the order of the newest delivery that included a name.
func (r record) orderAt(name string) (order int64) {
	for ; name != "."; name = path.Dir(name) {
		order = max(order, r.orders[name])
	}
	return order
}

// admits reports whether a step may change a path.
func (r record) admits(name string, step delivery.Step) bool {
	return step.Order >= r.orderAt(name) && (!step.Initial || r.base[name].Kind == "")
}

// commit writes the next record as pendingFile, calls change, and makes the record final once the change is on the disk.
func (s *state) commit(next record, change func() error) error {
	stored := map[string]storedEntry{}
	for _, names := range []iter.Seq[string]{maps.Keys(next.base), maps.Keys(next.marks), maps.Keys(next.orders)} {
		for name := range names {
			stored[name] = storedEntry{entry: next.base[name], Order: next.orders[name], Mark: next.marks[name], Created: next.created[name]}
		}
	}
	if err := s.writeJSON(pendingFile, stored); err != nil {
		return err
	}
	if err := errors.Join(change(), s.syncVolume()); err != nil {
		return err
	}
	s.record = next
	return errors.Join(s.volume.Rename(pendingFile, baseFile), s.lock.Sync())
}

// writeJSON syncs the volume, and then replaces a file of stateDir.
func (s *state) writeJSON(name string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	const next = stateDir + "/next"
	if err := errors.Join(s.volume.MkdirAll(stateDir, 0o700), s.volume.RemoveAll(next)); err != nil {
		return err
	}
	f, err := s.volume.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Close(), s.syncVolume()); err != nil {
		return errors.Join(err, s.volume.Remove(next))
	}
	return errors.Join(s.volume.Rename(next, name), s.lock.Sync())
}
