package node

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"shoal/internal/diskspace"
	"shoal/peer/host/datadir"
	"shoal/runtime/volumes"
)

const (
	// A measurement of a volume is kept for minUsageAge, plus usageRest times its duration. So an open web UI keeps a disk busy 1 % of the time.
	minUsageAge = 20 * time.Second
	usageRest   = 100
	// unmeasured is the size of a volume that is missing, or that has too many files for reportTimeout.
	unmeasured = int64(-1)
)

// volumeMeter adds up the files of local volumes. The zero value is ready.
type volumeMeter struct {
	walks  singleflight.Group
	recent sync.Map // bytes by directory
}

// VolumeUsage returns the bytes that some local volumes of this node use, by the names of their PersistentVolumes. A volume that cannot be
// measured is missing.
func (n *Node) VolumeUsage(ctx context.Context, names []string) (map[string]int64, error) {
	local := volumes.LocalAt(datadir.Dir(n.cfg.DataDir).LocalVolumes())
	used := map[string]int64{}
	for _, name := range names {
		dir, err := local.Path(name)
		if err != nil {
			return nil, err
		}
		select {
		case result := <-n.meter.walks.DoChan(dir, func() (any, error) { return n.meter.measure(context.WithoutCancel(ctx), dir), nil }):
			if bytes := result.Val.(int64); bytes != unmeasured {
				used[name] = bytes
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return used, nil
}

// VolumeDisk measures the disk of a local volume, by the name of its PersistentVolume.
func (n *Node) VolumeDisk(_ context.Context, name string) (diskspace.Usage, error) {
	dir, err := volumes.LocalAt(datadir.Dir(n.cfg.DataDir).LocalVolumes()).Path(name)
	if err != nil {
		return diskspace.Usage{}, err
	}
	return diskspace.Measure(dir)
}

func (m *volumeMeter) measure(ctx context.Context, dir string) (bytes int64) {
	if known, found := m.recent.Load(dir); found {
		return known.(int64)
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	begun := time.Now()
	var tally diskspace.Tally
	tally.Walk(ctx, dir, diskspace.LocalVolumes)
	disk, err := diskspace.Measure(dir)
	for _, use := range tally.Uses(disk) {
		if use.Kind == diskspace.LocalVolumes {
			bytes = use.Bytes
		}
	}
	if err != nil || ctx.Err() != nil {
		bytes = unmeasured
	}
	m.recent.Store(dir, bytes)
	time.AfterFunc(minUsageAge+usageRest*time.Since(begun), func() { m.recent.Delete(dir) })
	return bytes
}
