package keyring

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"shoal/peer/pki"
	"shoal/peer/state/feed"
)

// InUse tracks the keys that this peer's API uses, and restarts the components that read their keys only at startup.
type InUse struct {
	keys atomic.Pointer[pki.Cluster]
	news feed.Latest[*pki.Cluster]
}

// Begin sets the keys with which the API has started.
func (u *InUse) Begin(keys *pki.Cluster) { u.keys.Store(keys) }

// Are reports whether these keys are in use already.
func (u *InUse) Are(keys *pki.Cluster) bool { return u.keys.Load() == keys }

// Change records that the API has switched keys, and cancels the functions that run under [InUse.While]. tokens reports a new signing key for service
// account tokens. others reports a change of any other key that the API and the controllers use.
func (u *InUse) Change(keys *pki.Cluster) (tokens, others bool) {
	before := u.keys.Swap(keys)
	tokens = !before.ServiceAccountKey.Equal(keys.ServiceAccountKey)
	others = !bytes.Equal(before.CAPEM(), keys.CAPEM()) || !before.CA.Equal(keys.CA) || !bytes.Equal(before.EncryptionKey, keys.EncryptionKey)
	if tokens || others {
		u.news.Set(keys)
	}
	return tokens, others
}

// ErrChanged means that a component must restart with the new keys.
var ErrChanged = errors.New("the cluster's keys have changed")

// While calls run, which reads its keys at startup. When the keys change, it cancels run and returns ErrChanged.
func (u *InUse) While(ctx context.Context, run func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	queue := feed.NewQueue()
	defer u.news.Follow(queue)()
	_, before := u.news.Get()
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-queue.Woken():
				if _, now := u.news.Get(); now != before {
					cancel(ErrChanged)
				}
			}
		}
	})
	err := run(ctx)
	if cause := context.Cause(ctx); errors.Is(cause, ErrChanged) {
		return cause
	}
	return err
}
