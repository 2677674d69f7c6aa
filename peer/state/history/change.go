package history

import (
	"encoding/binary"
	"errors"
	"strings"

	"shoal/consensus/store"
	"shoal/peer/state/codec"
	"shoal/peer/state/feed"
)

// Leases is the prefix of the Leases. The history omits them, because they are renewed every few seconds.
const Leases = feed.Registry + "leases/"

// Change is one version of an object.
type Change struct {
	Revision store.Revision
	Key      string
	// Value is the stored form. It is empty for a Secret and for a deletion.
	Value            []byte
	Created, Deleted bool
	// By is the user who requested the change. It is empty for the cluster's own changes and for status updates.
	By string
	// Before is the previous version, if Noted is true.
	Before []byte
}

// Noted reports whether a change belongs on the timeline: a user has requested it, or it changes a Node.
func (c *Change) Noted() bool { return c.By != "" || strings.HasPrefix(c.Key, feed.Nodes) }

// archivable returns the part of a stored value that the history keeps. ok is false if it omits the key.
func archivable(key string, value []byte) (_ []byte, ok bool) {
	switch {
	case !strings.HasPrefix(key, feed.Registry), strings.HasPrefix(key, Leases):
		return nil, false
	case strings.HasPrefix(key, feed.Secrets): // a deleted Secret's value must not survive
		return nil, true
	}
	return value, true
}

// authors converts one shard's events into changes, in order. It remembers the author of the next change.
type authors struct {
	user string
	at   store.Revision
}

func (a *authors) changes(events []store.Event) []Change {
	changes := make([]Change, 0, len(events))
	for _, e := range events {
		if e.Key == codec.AuthorKey {
			a.user, a.at = codec.AuthorIn(e.Value), e.Revision
			continue
		}
		value, ok := archivable(e.Key, e.Value)
		if !ok {
			continue
		}
		c := Change{Revision: e.Revision, Key: e.Key, Value: value, Created: e.PrevMod == 0, Deleted: e.Delete}
		if e.Revision == a.at+store.Tick { // only the changes of one transaction have consecutive revisions
			c.By = a.user
		}
		if c.Noted() {
			c.Before, _ = archivable(e.Key, e.Prev)
		}
		changes = append(changes, c)
	}
	return changes
}

// Flags in the first byte of an encoded change.
const (
	isCreated = 1 << iota
	isDeleted
)

func appendChange(b []byte, c *Change) []byte {
	var flags byte
	if c.Created {
		flags |= isCreated
	}
	if c.Deleted {
		flags |= isDeleted
	}
	b = binary.BigEndian.AppendUint64(append(b, flags), uint64(c.Revision))
	b = append(binary.AppendUvarint(b, uint64(len(c.Key))), c.Key...)
	b = append(binary.AppendUvarint(b, uint64(len(c.By))), c.By...)
	b = append(binary.AppendUvarint(b, uint64(len(c.Value))), c.Value...)
	return append(binary.AppendUvarint(b, uint64(len(c.Before))), c.Before...)
}

var errCutShort = errors.New("a change is cut short")

// eachChange decodes the changes whose key is wanted. Their values share memory with raw.
func eachChange(raw []byte, wanted func(key []byte) bool, take func(Change)) error {
	for len(raw) > 0 {
		if len(raw) < 9 {
			return errCutShort
		}
		flags, revision := raw[0], store.Revision(binary.BigEndian.Uint64(raw[1:]))
		raw = raw[9:]
		var parts [4][]byte
		for i := range parts {
			size, n := binary.Uvarint(raw)
			if n <= 0 || size > uint64(len(raw)-n) {
				return errCutShort
			}
			if size > 0 {
				parts[i] = raw[n : n+int(size)]
			}
			raw = raw[n+int(size):]
		}
		if wanted(parts[0]) {
			take(Change{
				Revision: revision, Key: string(parts[0]), By: string(parts[1]), Value: parts[2], Before: parts[3],
				Created: flags&isCreated != 0, Deleted: flags&isDeleted != 0,
			})
		}
	}
	return nil
}

// below selects the keys that have one of the prefixes.
func below(prefixes []string) func(key []byte) bool {
	return func(key []byte) bool {
		for _, prefix := range prefixes {
			if len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix {
				return true
			}
		}
		return false
	}
}

func everything([]byte) bool { return true }
