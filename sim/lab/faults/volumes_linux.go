package faults

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"shoal/peer/host/datadir"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/disk"
	"shoal/sim/lab"
)

// CutPower simulates a power loss: the host sends nothing more, and its disk drops unsynced writes. It needs Config.Disk.
func CutPower(l *lab.Lab, peer *lab.Peer) error { return errors.Join(l.Cut(peer), BreakDisk(peer)) }

// GivePower undoes CutPower, so that the peer can be started.
func GivePower(l *lab.Lab, peer *lab.Peer) error {
	state := containerd.StateDir(peer.Dir)
	return errors.Join(lab.UnmountBelow(state), os.RemoveAll(state), RepairDisk(peer), l.Reconnect(peer))
}

// Image returns the image file of a host's replica of a volume, or "" if it has none.
func Image(peer *lab.Peer, volume string) string {
	all, _ := disk.List(datadir.Dir(peer.Dir).Copies()) // then it has none
	for _, f := range all {
		if f.Volume == volume {
			return filepath.Join(f.Path, "image")
		}
	}
	return ""
}

// Rot flips one bit in a host's replica of a volume.
func Rot(peer *lab.Peer, volume string, at int64) error {
	image, err := os.OpenFile(Image(peer, volume), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer image.Close()
	b := make([]byte, 1)
	if _, err := image.ReadAt(b, at); err != nil {
		return err
	}
	b[0] ^= 1 << (at % 8)
	_, err = image.WriteAt(b, at)
	return errors.Join(err, image.Sync())
}

// ReplicaDisk is a file system that holds only a host's replicas, so that its faults leave the peer alone. The value is its mount point.
type ReplicaDisk string

// NewReplicaDisk mounts a ReplicaDisk of size bytes. The host must have no replicas yet. The disk is removed
// with the lab.
func NewReplicaDisk(peer *lab.Peer, size int64) (ReplicaDisk, error) {
	dir := datadir.Dir(peer.Dir).Copies()
	return ReplicaDisk(dir), mountNew(dir, peer.Dir+".replicas", size)
}

// Fill is FillDisk for this disk.
func (d ReplicaDisk) Fill() error { return fill(filepath.Join(string(d), "ballast")) }

// Free undoes Fill.
func (d ReplicaDisk) Free() error { return os.Remove(filepath.Join(string(d), "ballast")) }

// Hang is HangDisk for this disk.
func (d ReplicaDisk) Hang() (resume func() error, err error) { return hang(string(d)) }

// CheckExt4 runs a full fsck on a copy of a replica's image. The copy gets the lost+found that new volumes lack, and that e2fsck asks for.
func CheckExt4(l *lab.Lab, image string) error {
	scratch := filepath.Join(l.Dir, "fsck-image")
	defer os.Remove(scratch)
	return errors.Join(tool("cp", "--sparse=always", image, scratch), tool("debugfs", "-w", "-R", "mkdir lost+found", scratch),
		tool("e2fsck", "-fn", scratch))
}

// Freezes counts how often a host's volume server has frozen pods for lack of a lease.
func Freezes(peer *lab.Peer) int {
	log, _ := os.ReadFile(control.Place{StateDir: containerd.StateDir(peer.Dir)}.LogFile()) // then it has not run
	return bytes.Count(log, []byte("frozen=true"))
}
