// Package diskspace defines how much of a disk must stay free for each purpose, and the report of `peer df`. docs/disk-space.md explains
// the marks.
//
// Package peer/node/space acts on the marks. Writers of large data ask a [Guard] before they write.
package diskspace

import (
	"errors"
	"fmt"

	"shoal/internal/bytesize"
)

// ErrFull is the refusal of a write that would leave too little of a disk free.
var ErrFull = errors.New("not enough disk space")

// ReserveHint tells the user of a refused write how to get it admitted.
const ReserveHint = "see peer df; --eviction-hard sets the reserve of a node's own disks"

// Marks are amounts of free space in bytes, from the largest to the smallest. Each is named after the action that
// starts below it.
type Marks struct {
	// Collect: images that can be pulled again are removed, until Target is free.
	Target  int64 `json:"target"`
	Collect int64 `json:"collect"`
	// Alert: ShoalDiskNearlyFull fires.
	Alert int64 `json:"alert"`
	// Pause: the pods whose claim or host path grows are paused, until Resume is free. On a small disk these two are above Alert.
	Resume int64 `json:"resume"`
	Pause  int64 `json:"pause"`
	// Refuse: pushes, backups, restores and new replicas are refused.
	Refuse int64 `json:"refuse"`
	// Trim: archived logs and history are deleted.
	Trim int64 `json:"trim"`
	// Evict: the node has disk pressure, unless trimming helps. It is the threshold of --eviction-hard.
	Evict int64 `json:"evict"`
}

const (
	// maxStep bounds the distance between two marks, which is otherwise 1 % of the disk.
	maxStep = 10 << 30
	// maxWriteMargin bounds the distance from Trim to Refuse. It has to cover only what concurrent writers add between two checks.
	maxWriteMargin = 128 << 20
	// minTrim, or a tenth of a smaller disk, stays free even if eviction is disabled: the store and the live logs need it.
	minTrim = 256 << 20
	// minPauseMargin, or a twentieth of a smaller disk, is the least distance from Trim to Pause. A fast writer uses it before it is stopped.
	minPauseMargin = 256 << 20
)

// MarksFor derives the marks of a disk from its size and its eviction threshold, both in bytes.
func MarksFor(size, evict int64) Marks {
	step := min(size/100, maxStep)
	trim := max(evict, min(minTrim, size/10))
	refuse := trim + min(step, maxWriteMargin)
	pause := trim + max(2*step, min(minPauseMargin, size/20))
	return Marks{
		Target: trim + 10*step, Collect: trim + 5*step, Alert: trim + 3*step,
		Resume: pause + step, Pause: pause, Refuse: refuse, Trim: trim, Evict: evict,
	}
}

// TrimTarget is where trimming stops. It is below Refuse, so that no log is deleted to admit a write.
func (m Marks) TrimTarget() int64 { return (m.Trim + m.Refuse) / 2 }

// Usage is the state of a file system. Sizes are in bytes.
type Usage struct {
	// Device identifies the file system on its host.
	Device uint64 `json:"-"`
	Size   int64  `json:"size"`
	// Free is the space that unprivileged processes may still write. RootOnly is the space that the file system
	// reserves for root.
	Free     int64 `json:"free"`
	RootOnly int64 `json:"-"`
	// Inodes is 0 on a file system that does not count them.
	Inodes     int64 `json:"inodes"`
	InodesFree int64 `json:"inodesFree"`
}

// Admit returns ErrFull if a write of so many bytes would leave less than reserve free.
func (u Usage) Admit(bytes, reserve int64) error {
	if bytes = max(bytes, 0); u.Free-reserve >= bytes {
		return nil
	}
	write := ""
	if bytes > 0 {
		write = ", the write needs " + bytesize.Format(bytes)
	}
	return fmt.Errorf("%w: %s are free%s, and %s must stay free for pods (%s)",
		ErrFull, bytesize.Format(u.Free), write, bytesize.Format(reserve), ReserveHint)
}

// DefaultBudget is the default of the settings log-max-size and history-max-size.
const DefaultBudget = 1 << 30

// Budget returns how many bytes the log archive or the history may use on a disk of the given size. The default shrinks to a twentieth of
// a small disk. Any other setting applies as it is.
func Budget(setting, size int64) int64 {
	if setting != DefaultBudget || size <= 0 {
		return setting
	}
	return min(setting, size/20)
}

// ImageThresholds are the kubelet's flags for image garbage collection, in percent of the disk that is in use. The zero value means that the
// flags are not set, and that the marks apply.
// https://kubernetes.io/docs/concepts/architecture/garbage-collection/#container-image-garbage-collection
type ImageThresholds struct {
	High int // collection starts here; 100 disables it
	Low  int // collection stops here
}

// Explicit reports whether the user has set a threshold.
func (t ImageThresholds) Explicit() bool { return t != ImageThresholds{} }

// Disabled reports whether images are removed only under disk pressure.
func (t ImageThresholds) Disabled() bool { return t.High >= 100 }

// Validate refuses thresholds that make no sense.
func (t ImageThresholds) Validate() error {
	switch {
	case t.High < 0 || t.High > 100 || t.Low < 0 || t.Low > 100:
		return fmt.Errorf("the image thresholds %d and %d are not percentages", t.High, t.Low)
	case t.Explicit() && t.Low >= t.High:
		return fmt.Errorf("the low image threshold %d must be below the high one, %d", t.Low, t.High)
	}
	return nil
}

// Goal returns the free space in bytes at which collection stops, or 0 if the disk is below the high threshold.
func (t ImageThresholds) Goal(u Usage) int64 {
	if t.Disabled() || u.Size <= 0 || float64(u.Size-u.Free)*100/float64(u.Size) < float64(t.High) {
		return 0
	}
	return int64(float64(u.Size) * float64(100-t.Low) / 100)
}

// Layer is a part of an image on disk: a compressed blob or an unpacked snapshot. Images that share a layer have the same key for it.
type Layer struct {
	Key   string
	Bytes int64
}
