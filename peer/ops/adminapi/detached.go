package adminapi

import (
	"context"
	"sync"
)

// detachedCalls are the running calls that outlive their connection, by the ID that the caller has chosen. A server cannot tell a caller that
// gives up from a laptop that sleeps, so such a caller says in a second call that it gives up.
type detachedCalls struct{ cancels sync.Map }

// run runs a call that only interrupt cancels. Without an ID, the end of ctx cancels the call as usual.
func (d *detachedCalls) run(ctx context.Context, id string, call func(context.Context) error) error {
	if id == "" {
		return call(ctx)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	d.cancels.Store(id, &cancel)
	defer d.cancels.CompareAndDelete(id, &cancel)
	return call(ctx)
}

// interrupt does nothing if the call has ended.
func (d *detachedCalls) interrupt(_ context.Context, c change, _ func(string)) error {
	if cancel, running := d.cancels.Load(c.Name); running {
		(*cancel.(*context.CancelFunc))()
	}
	return nil
}
