//go:build linux

package fence

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"shoal/internal/boottime"
)

// Hold is a reason to keep a pod frozen. A pod runs while it has no hold. Holds are files, so they outlive the process that placed them.
type Hold string

// The holds. Each has one owner, which alone releases it.
const (
	// NodeLease is placed by the peer or its watchdog, and released by the peer once it has verified that the pod was not replaced.
	NodeLease Hold = "node-lease"
	// VolumeLease is placed and released by peer-volumes.
	VolumeLease Hold = "volume-lease"
	// Backup keeps a pod's files consistent while they are copied.
	Backup Hold = "backup"
)

var allHolds = []Hold{NodeLease, VolumeLease, Backup}

// Frozen is one hold on one pod.
type Frozen struct {
	UID  string
	Hold Hold
	For  time.Duration
}

func (d Dir) hold(uid string, hold Hold) string {
	return filepath.Join(string(d), "frozen", string(hold), uid)
}

// Freeze places a hold on a pod and freezes it. A hold that exists keeps its age. The pod is frozen even if the hold cannot be recorded.
func (d Dir) Freeze(pod Pod, hold Hold) error {
	// A symbolic link appears atomically with its content, and needs no block on a full file system.
	now, err := boottime.Now()
	if err = errors.Join(err, os.MkdirAll(d.hold("", hold), 0o700)); err == nil {
		err = os.Symlink(strconv.FormatInt(int64(now), 10), d.hold(pod.UID, hold))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return errors.Join(fmt.Errorf("record hold %s: %w", hold, err), pod.SetFrozen(true))
	}
	return d.applyHolds(pod)
}

// Thaw releases a hold, and thaws the pod unless it has another.
func (d Dir) Thaw(pod Pod, hold Hold) error {
	if err := remove(d.hold(pod.UID, hold)); err != nil {
		return err
	}
	return d.applyHolds(pod)
}

// KillFrozen kills a pod and then releases a hold, so that no process of the pod runs again.
func (d Dir) KillFrozen(pod Pod, hold Hold) error {
	if _, err := pod.Kill(); err != nil {
		return err
	}
	return d.Thaw(pod, hold)
}

// KillIfFrozen kills a pod that has any hold, and releases them all. It prepares the pod's removal: under cgroup v1 frozen processes do not die.
func (d Dir) KillIfFrozen(pod Pod) error {
	if !d.held(pod.UID) {
		return nil
	}
	if _, err := pod.Kill(); err != nil {
		return err
	}
	return errors.Join(d.releaseAll(pod.UID), pod.SetFrozen(false))
}

func (d Dir) releaseAll(uid string) error {
	var failed error
	for _, hold := range allHolds {
		failed = errors.Join(failed, remove(d.hold(uid, hold)))
	}
	return failed
}

// applyHolds makes the freezer agree with the holds. Several processes do so without a lock, because a stalled peer would keep a lock from its
// watchdog. Each checks the holds again after its write, so the last write is right.
func (d Dir) applyHolds(pod Pod) error {
	for {
		held := d.held(pod.UID)
		if err := pod.SetFrozen(held); err != nil || d.held(pod.UID) == held {
			return err
		}
	}
}

func (d Dir) held(uid string) bool {
	for _, hold := range allHolds {
		if _, held := d.HeldFor(uid, hold); held {
			return true
		}
	}
	return false
}

// HeldFor returns the age of a pod's hold, and whether the pod has the hold.
func (d Dir) HeldFor(uid string, hold Hold) (time.Duration, bool) {
	text, err := os.Readlink(d.hold(uid, hold))
	if err != nil {
		return 0, false
	}
	since, unreadable := strconv.ParseInt(text, 10, 64)
	now, noClock := boottime.Now()
	if unreadable != nil || noClock != nil {
		return 0, true
	}
	return now - time.Duration(since), true
}

// Frozen lists the holds of all pods.
func (d Dir) Frozen() []Frozen {
	var all []Frozen
	holds, _ := os.ReadDir(d.hold("", "")) // it is created with the first hold
	for _, dir := range holds {
		hold := Hold(dir.Name())
		pods, _ := os.ReadDir(d.hold("", hold)) // HeldFor could not read them either
		for _, pod := range pods {
			if age, held := d.HeldFor(pod.Name(), hold); held {
				all = append(all, Frozen{UID: pod.Name(), Hold: hold, For: age})
			}
		}
	}
	return all
}
