package disk

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"

	"shoal/runtime/replvol/protocol"
)

// A note is four numbers of eight bytes: the epoch, the bytes written before it, those in the image, and the extent. Its size divides a
// page, so a killed process tears none.
const (
	noteSize = 32
	// maxNotes is twice the longest dirty list. A follower that lags further differs in most of that list anyway.
	maxNotes = 2048
)

// recentLog is a ring of the last [protocol.RecentWrite] notes, in a file beside the state cache.
type recentLog struct {
	file    *os.File
	next    int64 // offset
	failed  bool
	encoded []byte
}

// openRecent returns the notes of the server's last run, if that left a valid state cache. A replica works without notes.
func (d *Disk) openRecent(dir string, valid bool) (notes []protocol.RecentWrite, err error) {
	path := filepath.Join(dir, d.saved.dir()+".recent")
	if text, err := os.ReadFile(path); err == nil && valid {
		for le := binary.LittleEndian; len(text) >= noteSize; text = text[noteSize:] {
			after := protocol.Version{Epoch: protocol.Epoch(le.Uint64(text)), Written: le.Uint64(text[8:])}
			notes = append(notes, protocol.RecentWrite{After: after, InImage: le.Uint64(text[16:]), Extent: protocol.Extent(le.Uint32(text[24:]))})
		}
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return notes, removeFile(path)
	}
	d.recent = &recentLog{file: file}
	return notes, nil
}

// NoteRecent keeps notes for the next [OpenCached]. It has one caller at a time, and writes only to tmpfs. If that is full, it removes all notes,
// since an incomplete list would hide differences. After an error the caller must not execute the writes.
func (d *Disk) NoteRecent(notes []protocol.RecentWrite) error {
	if len(notes) == 0 || d.recent == nil || d.recent.failed {
		return nil
	}
	l := d.recent
	l.encoded = l.encoded[:0]
	for _, w := range notes {
		for _, n := range [...]uint64{uint64(w.After.Epoch), w.After.Written, w.InImage, uint64(w.Extent)} {
			l.encoded = binary.LittleEndian.AppendUint64(l.encoded, n)
		}
	}
	for rest := l.encoded; len(rest) > 0; {
		n, err := l.file.WriteAt(rest[:min(len(rest), maxNotes*noteSize-int(l.next))], l.next)
		if err != nil {
			l.failed = true
			return removeFile(l.file.Name())
		}
		rest = rest[n:]
		l.next = (l.next + int64(n)) % (maxNotes * noteSize)
	}
	return nil
}

// discard closes and removes the file, if there is one.
func (l *recentLog) discard() error {
	if l == nil {
		return nil
	}
	return errors.Join(removeFile(l.file.Name()), l.file.Close())
}
