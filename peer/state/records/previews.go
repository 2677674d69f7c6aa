package records

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus"
	"shoal/consensus/store"
)

// previewKeys has one record per parent, so that one conditional write enforces the limit on a parent's previews.
const previewKeys = "/shoal/previews/"

// Preview is the record of a preview environment.
type Preview struct {
	Name string `json:"name"`
	// UID is that of the preview's namespace, chosen before the namespace is created. Only a namespace with this UID is ever deleted.
	UID types.UID `json:"uid"`
	// ParentUID keeps a later namespace with the parent's name, which may be another tenant's, from taking the preview over.
	ParentUID types.UID `json:"parentUID"`
	Sender    string    `json:"sender"`
	Expires   time.Time `json:"expires"`
	// Created is set once the namespace has existed. Ending is set once its deletion is decided, and is never cleared.
	Created bool `json:"created,omitempty"`
	Ending  bool `json:"ending,omitempty"`
}

// Previews reads the newest records of a parent's previews.
func (r *Records) Previews(ctx context.Context, parent string) (previews []Preview, err error) {
	_, err = r.read(ctx, previewKeys+parent, consensus.Linearizable, &previews)
	return previews, err
}

// AllPreviews reads the records of all previews from this peer's replica, by parent.
func (r *Records) AllPreviews(ctx context.Context) (map[string][]Preview, error) {
	list, err := r.list(ctx, previewKeys, consensus.Local)
	all := map[string][]Preview{}
	for parent, value := range list {
		var previews []Preview
		if err := json.Unmarshal(value, &previews); err != nil {
			return nil, fmt.Errorf("record %s%s: %w", previewKeys, parent, err)
		}
		all[parent] = previews
	}
	return all, err
}

// ChangePreviews replaces the records of a parent's previews atomically, unless alter fails. alter may run more than once.
func (r *Records) ChangePreviews(ctx context.Context, parent string, alter func([]Preview) ([]Preview, error)) error {
	key := previewKeys + parent
	for {
		var previews []Preview
		at, err := r.read(ctx, key, consensus.Linearizable, &previews)
		if err != nil {
			return err
		}
		before, _ := json.Marshal(previews) // cannot fail
		if previews, err = alter(previews); err != nil || at == 0 && len(previews) == 0 {
			return err
		}
		op := store.Op{Key: key, Delete: true}
		if len(previews) > 0 {
			op = store.Op{Key: key}
			if op.Value, err = json.Marshal(previews); err != nil || bytes.Equal(op.Value, before) {
				return err
			}
		}
		result, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
			Conditions: []store.Condition{{Key: key, Revision: at}}, Ops: []store.Op{op},
		})
		if err != nil || result.OK {
			return err
		}
	}
}

// FollowPreviews calls changed at the start and whenever a preview may have changed, until ctx is canceled.
func (r *Records) FollowPreviews(ctx context.Context, changed func()) {
	r.follow(ctx, previewKeys, changed)
}
