package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/internal/diskspace"
	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/reclaim"
	"shoal/peer/host/datadir"
	"shoal/peer/node/growth"
	"shoal/peer/node/space"
	"shoal/peer/state/feed"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/disk"
)

const (
	// reportTimeout bounds a report, most of which is the walk through the local volumes.
	reportTimeout = 30 * time.Second
	// volumeListTimeout bounds the wait for the local replica of the meta shard.
	volumeListTimeout = 2 * time.Second
)

// volumeDir is the directory of a local volume, or of this host's replica of a replicated one.
type volumeDir struct {
	path string
	kind diskspace.Kind
	pv   *corev1.PersistentVolume // nil for the peer's own directories
}

// volumeDirs lists the directories of the node's local volumes, and of its replicas that are kept for `peer undo`.
func (n *Node) volumeDirs(ctx context.Context) (dirs []volumeDir, err error) {
	ctx, cancel := context.WithTimeout(ctx, volumeListTimeout)
	defer cancel()
	list, err := n.cfg.Host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: feed.Volumes}, consensus.Local)
	if err != nil {
		return nil, fmt.Errorf("list the volumes: %w", err)
	}
	replicas, err := disk.List(datadir.Dir(n.cfg.DataDir).Copies())
	for _, kv := range list.KVs {
		object, _ := feed.Decode(kv.Value, kv.Mod) // a volume that cannot be decoded is not known to be kept
		pv, ok := object.(*corev1.PersistentVolume)
		switch {
		case !ok:
		case localvolume.Is(pv) && reclaim.NodeOf(pv) == n.cfg.Self.Name:
			kind := diskspace.LocalVolumes
			if reclaim.Released(pv) {
				kind = diskspace.KeptVolumes
			}
			dirs = append(dirs, volumeDir{pv.Spec.Local.Path, kind, pv})
		case pv.Spec.CSI != nil && pv.Spec.CSI.Driver == replvol.Driver && reclaim.Released(pv):
			for _, replica := range replicas {
				if replica.Volume == pv.Spec.CSI.VolumeHandle {
					dirs = append(dirs, volumeDir{replica.Path, diskspace.KeptVolumes, pv})
				}
			}
		}
	}
	return dirs, err
}

// keptVolumes implements space.Stores.KeptVolumes. Nothing writes to such a volume, so each is measured once for each release.
func (n *Node) keptVolumes(ctx context.Context) (kept []space.KeptVolume) {
	dirs, _ := n.volumeDirs(ctx) // evictions do not wait for what cannot be read
	dirs = slices.DeleteFunc(dirs, func(dir volumeDir) bool {
		return dir.kind != diskspace.KeptVolumes || dir.pv.Status.LastPhaseTransitionTime == nil || !diskspace.SameDisk(n.cfg.DataDir, dir.path)
	})
	slices.SortStableFunc(dirs, func(a, b volumeDir) int {
		return a.pv.Status.LastPhaseTransitionTime.Compare(b.pv.Status.LastPhaseTransitionTime.Time)
	})
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	sizes := map[string]space.KeptVolume{}
	for _, dir := range dirs {
		key := dir.path + "@" + dir.pv.ResourceVersion
		v, known := n.keptSizes[key]
		if !known {
			v = space.KeptVolume{Name: dir.pv.Name, Namespace: dir.pv.Spec.ClaimRef.Namespace}
			v.Bytes, v.Inodes = growth.Size(ctx, dir.path)
		}
		if known || v.Inodes > 1 { // otherwise its turn came after the timeout, or it is empty
			sizes[key] = v
		}
		kept = append(kept, v)
	}
	n.keptSizes = sizes
	return kept
}

// DiskReport measures what uses the node's disks. Concurrent calls share one measurement.
func (n *Node) DiskReport(ctx context.Context) (diskspace.Report, error) {
	result := n.reporting.DoChan("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout)
		defer cancel()
		return n.diskReport(ctx)
	})
	select {
	case r := <-result:
		return r.Val.(diskspace.Report), r.Err
	case <-ctx.Done():
		return diskspace.Report{}, ctx.Err()
	}
}

func (n *Node) diskReport(ctx context.Context) (report diskspace.Report, err error) {
	monitored, err := n.disks.measure()
	if err != nil {
		return report, err
	}
	var tally diskspace.Tally
	incomplete := errors.Join(n.countImagesAndPods(ctx, monitored, &tally), n.countDirs(ctx, &tally))
	if incomplete != nil {
		report.Error = "some data counts as other files: " + incomplete.Error()
	}
	for _, d := range monitored {
		report.Disks = append(report.Disks, diskspace.DiskReport{Path: d.Path, Usage: d.Usage, Marks: &d.Marks, Uses: tally.Uses(d.Usage)})
	}
	for _, path := range tally.Paths() {
		usage, err := diskspace.Measure(path)
		if err == nil && !slices.ContainsFunc(report.Disks, func(d diskspace.DiskReport) bool { return d.Device == usage.Device }) {
			report.Disks = append(report.Disks, diskspace.DiskReport{Path: path, Usage: usage, Uses: tally.Uses(usage)})
		}
	}
	return report, nil
}

// countImagesAndPods asks the runtime, because its directories have the mounts of containers.
func (n *Node) countImagesAndPods(ctx context.Context, monitored []space.Disk, tally *diskspace.Tally) error {
	data := monitored[0].Device
	images, logs := data, data
	for _, d := range monitored {
		if d.Images {
			images = d.Device
		}
		if d.Logs {
			logs = d.Device
		}
	}
	uses, imagesErr := n.owner.ImageUses(ctx)
	for kind, bytes := range uses {
		tally.Add(images, kind, bytes)
	}
	summary, err := n.stats.Summary(ctx)
	if err != nil {
		return errors.Join(imagesErr, err)
	}
	for i := range summary.Pods {
		tally.Add(data, diskspace.Pods, diskOf(&summary.Pods[i])[""])
		for _, c := range summary.Pods[i].Containers {
			tally.Add(images, diskspace.Pods, usedBytes(c.Rootfs))
			tally.Add(logs, diskspace.Pods, usedBytes(c.Logs))
		}
	}
	return imagesErr
}

// countDirs walks the directories of the peer, the slowest last.
func (n *Node) countDirs(ctx context.Context, tally *diskspace.Tally) error {
	dir := datadir.Dir(n.cfg.DataDir)
	volumes, err := n.volumeDirs(ctx)
	all := []volumeDir{
		{dir.Store(), diskspace.Store, nil}, {dir.History(), diskspace.History, nil}, {dir.Programs(), diskspace.Binaries, nil},
		{dir.Registry(), diskspace.Registry, nil}, {n.disks.logDir, diskspace.LogArchive, nil},
	}
	// Each directory counts once, so the last two get what no PersistentVolume names.
	all = append(all, volumes...)
	all = append(all, volumeDir{dir.Copies(), diskspace.Replicas, nil}, volumeDir{dir.LocalVolumes(), diskspace.LocalVolumes, nil})
	for _, d := range all {
		if d.path != "" {
			tally.Walk(ctx, d.path, d.kind)
		}
	}
	if ctx.Err() != nil {
		return errors.Join(err, fmt.Errorf("the volumes have more files than can be counted in %s", reportTimeout))
	}
	return err
}

// PruneUnused removes the node's unused images now.
func (n *Node) PruneUnused(ctx context.Context, request diskspace.PruneRequest) (diskspace.Pruned, error) {
	return n.owner.Prune(ctx, request.All)
}
