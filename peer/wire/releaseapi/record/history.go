package record

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

// Keep is the number of revisions that are kept, in addition to the last good one.
const Keep = 10

// Item is an object that a release owns.
type Item struct {
	releaseapi.Ref
	Resource string    `json:"resource"`
	UID      types.UID `json:"uid"`
	// Digest is that of the manifest that was applied last, and Written the last revision that changed the object.
	Digest  string `json:"digest"`
	Written int    `json:"written,omitempty"`
	// Adopted is set if the object existed before the release.
	Adopted bool `json:"adopted,omitempty"`
	// Retired is set if the object has left the manifests, and is a claim, is named by a ReplicaSet, or could not be deleted.
	Retired bool `json:"retired,omitempty"`
	// Down is set for an unchanged workload that was not ready when the revision was committed. The revision does not wait for it.
	Down bool `json:"down,omitempty"`
	// Exited is set for a changed Compose service whose good version had exited for good. A rollback leaves it stopped.
	Exited bool `json:"exited,omitempty"`
	// TTL is the ttlSecondsAfterFinished of a Job. Done is set once the Job was seen complete, so that the result outlasts the Job.
	TTL  int64 `json:"ttl,omitempty"`
	Done bool  `json:"done,omitempty"`
}

// Key identifies the item.
func (i Item) Key() manifest.Key { return manifest.KeyOf(i.Ref) }

// Digest returns the Item.Digest of a manifest.
func Digest(o manifest.Object) string {
	encoded, _ := json.Marshal(o.Object) // it was JSON
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:12])
}

// Inventory are the items of a release.
type Inventory []Item

// Find returns the item with a key.
func (inventory Inventory) Find(key manifest.Key) (Item, bool) {
	i := slices.IndexFunc(inventory, func(item Item) bool { return item.Name == key.Name && item.Key() == key })
	if i < 0 {
		return Item{}, false
	}
	return inventory[i], true
}

// Split separates the items that refs name from the others.
func (inventory Inventory) Split(refs []releaseapi.Ref) (named, others Inventory) {
	keys := make(map[manifest.Key]bool, len(refs))
	for _, ref := range refs {
		keys[manifest.KeyOf(ref)] = true
	}
	for _, item := range inventory {
		if keys[item.Key()] {
			named = append(named, item)
		} else {
			others = append(others, item)
		}
	}
	return named, others
}

// History are the records of one release.
type History struct {
	// Records are ordered by revision.
	Records []*Record
	// Last is the highest revision whose Secret exists, even if the Secret is not a record.
	Last int
}

// Histories groups the Secrets of a namespace by release.
func Histories(secrets []corev1.Secret) (map[string]History, error) {
	all := map[string]History{}
	for i := range secrets {
		name, revision, ok := ParseName(secrets[i].Name)
		if !ok {
			continue
		}
		h := all[name]
		h.Last = max(h.Last, revision)
		if r, err := Read(&secrets[i]); err == nil {
			h.Records = append(h.Records, r)
		} else if !errors.Is(err, ErrForeign) {
			return nil, err
		}
		all[name] = h
	}
	for _, h := range all {
		slices.SortFunc(h.Records, func(a, b *Record) int { return a.Revision - b.Revision })
	}
	return all, nil
}

// Head returns the latest record, or nil.
func (h History) Head() *Record {
	if len(h.Records) == 0 {
		return nil
	}
	return h.Records[len(h.Records)-1]
}

// Find returns the first record that matches, or nil.
func (h History) Find(matches func(*Record) bool) *Record {
	if i := slices.IndexFunc(h.Records, matches); i >= 0 {
		return h.Records[i]
	}
	return nil
}

// At returns the record that a pointer names, or nil.
func (h History) At(p Pointer) *Record {
	return h.Find(func(r *Record) bool { return r.Pointer() == p })
}

// Good is the revision to which the next one returns if it fails. After a removal there is none: nothing runs that could be kept running.
func (h History) Good() Pointer {
	switch head := h.Head(); {
	case head == nil || head.State == releaseapi.Removed:
		return Pointer{}
	case head.State == releaseapi.Good:
		return head.Pointer()
	default:
		return head.Good
	}
}

// Current returns the record whose manifests are applied, or nil.
func (h History) Current() *Record {
	head := h.Head()
	switch {
	case head == nil || head.State == releaseapi.Removed:
		return nil
	case head.Reverted:
		return h.At(head.Good)
	}
	return head
}

// Deployed returns the objects of the last manifests that were applied, also after a removal. After a rollback those are of two revisions.
func (h History) Deployed() []releaseapi.Ref {
	for _, r := range slices.Backward(h.Records) {
		if good := h.At(r.Good); r.Reverted && good != nil {
			return slices.Concat(r.Objects, good.Objects)
		}
		if r.State != releaseapi.Removed {
			return r.Objects
		}
	}
	return nil
}

// Origin returns the last known origin of the release's objects. It is nil if a removal has left none.
func (h History) Origin() *releaseapi.Origin {
	for _, r := range slices.Backward(h.Records) {
		switch {
		case r.State == releaseapi.Removed && len(r.Inventory) == 0:
			return nil
		case r.Origin != nil && !r.Reverted: // a revision may have none
			return r.Origin
		}
	}
	return nil
}

// Expired returns the records that are no longer needed once next is committed.
func (h History) Expired(next *Record) (expired []*Record) {
	for _, r := range h.Records[:max(0, len(h.Records)+1-Keep)] {
		if r.Pointer() != next.Good {
			expired = append(expired, r)
		}
	}
	return expired
}
