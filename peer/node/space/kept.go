package space

import (
	"context"
	"slices"
)

// KeptVolume is a volume of a deleted claim, which waits for `peer undo`.
type KeptVolume struct {
	// Name is the PersistentVolume's, and Namespace the claim's.
	Name, Namespace string
	Bytes, Inodes   int64
}

// NeededVolumes returns the names of the kept volumes whose space the last round has asked for.
func (o *Owner) NeededVolumes() []string {
	if names := o.needed.Load(); names != nil {
		return *names
	}
	return nil
}

// paused reports whether a pod waits for space on this disk.
func (p *pass) paused() bool {
	return p.Data && p.free() < p.Marks.Resume && p.owner.cfg.Paused != nil && len(p.owner.cfg.Paused()) > 0
}

// neededVolumes returns the kept volumes whose deletion lets the paused pods continue, or else ends the pressure. A paused pod gets only
// those of its own namespace, or a runaway writer would use up its neighbours' undo.
func (p *pass) neededVolumes(ctx context.Context) (names []string) {
	list := p.owner.stores.KeptVolumes
	if !p.Data || list == nil || !p.paused() && !p.pressed() {
		return nil
	}
	kept := list(ctx)
	if p.paused() {
		waiting := p.owner.cfg.Paused()
		own := slices.DeleteFunc(slices.Clone(kept), func(v KeptVolume) bool { return !slices.Contains(waiting, v.Namespace) })
		names = enough(own, p.Marks.Resume-p.free(), p.MissingInodes)
	}
	if names == nil && p.pressed() {
		names = enough(kept, p.Marks.Evict-p.free(), p.MissingInodes)
	}
	return names
}

// enough returns volumes that together have so many bytes and inodes, and of which none can be spared. It spares the newest first, and returns
// none if all together have too little. PURE.
func enough(oldestFirst []KeptVolume, bytes, inodes int64) (names []string) {
	for _, v := range oldestFirst {
		bytes, inodes = bytes-v.Bytes, inodes-v.Inodes
	}
	if bytes > 0 || inodes > 0 {
		return nil
	}
	for _, v := range slices.Backward(oldestFirst) {
		if bytes+v.Bytes > 0 || inodes+v.Inodes > 0 {
			names = append(names, v.Name)
		} else {
			bytes, inodes = bytes+v.Bytes, inodes+v.Inodes
		}
	}
	return names
}
