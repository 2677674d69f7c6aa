package csi

import (
	"context"
	"errors"
	"time"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
)

// ErrAttachLimit means that the node has reached a driver's limit of attached volumes. Config.Attached returns it after it has waited. Publish
// returns it only if the CSIDriver declares a mutable limit: the pod was then scheduled with an outdated limit.
var ErrAttachLimit = errors.New("Node has reached its volume attachment limit") //nolint:staticcheck // the kubelet's words

// minLimitInterval is the smallest valid nodeAllocatableUpdatePeriodSeconds.
const minLimitInterval = 10 * time.Second

// pollLimits refreshes each driver's volume limit at the interval in its CSIDriver, until ctx is canceled.
func (m *Manager) pollLimits(ctx context.Context) {
	ticker := time.NewTicker(minLimitInterval)
	defer ticker.Stop()
	lastPoll := map[string]time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		all, _ := m.drivers.all()
		for _, d := range all {
			object, err := m.cfg.Driver(ctx, d.Driver)
			if err != nil || object.Spec.NodeAllocatableUpdatePeriodSeconds == nil {
				continue
			}
			period := time.Duration(*object.Spec.NodeAllocatableUpdatePeriodSeconds) * time.Second
			if time.Since(lastPoll[d.Driver]) > period-minLimitInterval/2 { // a tick may be a little early
				lastPoll[d.Driver] = time.Now()
				m.refreshLimit(ctx, d.Driver)
			}
		}
	}
}

// refreshLimit calls NodeGetInfo again.
func (m *Manager) refreshLimit(ctx context.Context, name string) {
	d, err := m.drivers.find(name)
	if err == nil {
		err = d.call(ctx, func(ctx context.Context, client rpc.NodeClient) (err error) {
			d.info, err = client.NodeGetInfo(ctx, &rpc.NodeGetInfoRequest{})
			return err
		})
	}
	if err != nil {
		if ctx.Err() == nil {
			m.cfg.Log.Warn("a CSI driver does not report its volume limit for this node", "driver", name, "error", err)
		}
		return
	}
	if m.drivers.refresh(name, d) {
		m.cfg.Changed()
	}
}
