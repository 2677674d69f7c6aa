package datashard

import (
	"context"
	"time"

	"shoal/consensus"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/placement"
)

// devices follows the allocation records of shared device pools, which all leaders write.
type devices struct {
	records *records.Records
	latest  feed.Latest[[]placement.DeviceRecord]
	at      int // the version that the view has
}

// follow keeps latest current until ctx is canceled.
func (d *devices) follow(ctx context.Context, l *Leader) error {
	defer d.latest.Follow(l.queue)()
	d.records.FollowDevices(ctx, func() {
		all, err := d.records.Devices(ctx, consensus.Local)
		for ; err != nil && ctx.Err() == nil; all, err = d.records.Devices(ctx, consensus.Local) {
			l.Log.Info("cannot read the allocations of shared device pools, trying again", "error", err)
			select {
			case <-ctx.Done():
			case <-time.After(feed.Retry):
			}
		}
		if err == nil {
			d.latest.Set(all)
		}
	})
	return nil
}

func (d *devices) deliver(view *placement.View) {
	if all, version := d.latest.Get(); version != d.at {
		d.at = version
		view.LearnDevices(all)
	}
}

// recordTimeout bounds the write of the records, for which all decisions of the turn wait.
const recordTimeout = 2 * time.Second

// record writes the intended allocations from shared device pools.
func (l *Leader) record(ctx context.Context, next []placement.DeviceRecord) result {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	written, err := l.devices.records.WriteDevices(ctx, next)
	if err != nil {
		l.Log.Info("could not record the allocations of shared device pools; pods wait", "error", err)
	}
	return result{recording: true, written: written}
}
