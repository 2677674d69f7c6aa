//go:build linux

package fence

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"shoal/internal/boottime"
)

// Dir is a peer's state directory. The peer writes in it, the watchdog reads.
type Dir string

// Pod says where the processes of a pod are.
type Pod struct {
	UID string `json:"-"`
	// Cgroups are absolute directories, one in each hierarchy. Everything in and
	// below them is the pod's; those that do not exist are empty.
	Cgroups []string `json:"cgroups"`
	// Spare names a cgroup directly below them that is left alone: the process
	// that holds a shared pid namespace runs nothing of the user's, and the pod
	// could not go on without it.
	Spare string `json:"spare,omitempty"`
}

const unfinished = ".new"

func (d Dir) heartbeat() string { return filepath.Join(string(d), "heartbeat") }

func (d Dir) pod(uid string) string { return filepath.Join(string(d), "fence", uid) }

// Arm requires renewals from now on: it creates an overdue heartbeat if there is none.
func (d Dir) Arm() error {
	if _, found, err := d.read(); err != nil || found {
		return err
	}
	return d.beat(never)
}

// Unsigned reports whether the heartbeat is a number without a sign. Only a peer that never freezes pods writes that.
func (d Dir) Unsigned() bool {
	text, _, _ := d.read() // an unreadable heartbeat tells nothing
	_, err := strconv.ParseUint(text, 10, 64)
	return err == nil
}

// Renewed notes that the lease was renewed at that moment, which must carry a
// monotonic reading, as time.Now's does.
func (d Dir) Renewed(at time.Time) error {
	now, err := boottime.Now()
	if err != nil {
		return err
	}
	return d.beat(now - time.Since(at))
}

// Extend lets the pods run until that moment, up to half a minute ahead, without
// another renewal. A lease that is not kept (Kept) is not extended: the node may have been judged lost before its restart was announced, and
// then its pods are replaced although it is restarting.
func (d Dir) Extend(until time.Time) error {
	if old, err := d.Overdue(Kept); err != nil || old {
		return err
	}
	return d.Renewed(until.Add(-KillAfter))
}

func (d Dir) beat(renewed time.Duration) error {
	return replace(d.heartbeat(), heartbeatText(renewed))
}

// Overdue reports whether there is a heartbeat and the last renewal is limit or
// more ago.
func (d Dir) Overdue(limit time.Duration) (bool, error) {
	now, err := boottime.Now()
	if err != nil {
		return false, err
	}
	text, found, err := d.read()
	if err != nil {
		return false, err
	}
	return sight{}.next(now, text, found).overdue(now, limit), nil
}

// read returns the heartbeat's content.
func (d Dir) read() (text string, found bool, err error) {
	data, err := os.ReadFile(d.heartbeat())
	if errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	}
	return string(data), err == nil, err
}

// Add lists a pod.
func (d Dir) Add(pod Pod) error {
	data, err := json.Marshal(pod)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.pod(""), 0o700); err != nil {
		return err
	}
	return replace(d.pod(pod.UID), data)
}

// Remove takes a pod from the list. Unknown UID: nil.
func (d Dir) Remove(uid string) error {
	return errors.Join(remove(d.pod(uid)), d.Unbar(uid), d.SetExempt(uid, false), d.SetFreezable(uid, false), d.releaseAll(uid))
}

func (d Dir) exemption(uid string) string { return filepath.Join(string(d), "exempt", uid) }

func (d Dir) freezable(uid string) string { return filepath.Join(string(d), "freezable", uid) }

// SetExempt says whether a listed pod keeps running without the node's lease. An exempt pod stays listed, so that its volumes can freeze it.
func (d Dir) SetExempt(uid string, exempt bool) error { return setMarker(d.exemption(uid), exempt) }

// IsExempt reports whether a pod keeps running without the node's lease.
func (d Dir) IsExempt(uid string) bool { return exists(d.exemption(uid)) }

// SetFreezable says whether the watchdog freezes a listed pod, instead of killing it.
func (d Dir) SetFreezable(uid string, freezable bool) error {
	return setMarker(d.freezable(uid), freezable)
}

// IsFreezable reports whether the watchdog freezes a pod, instead of killing it.
func (d Dir) IsFreezable(uid string) bool { return exists(d.freezable(uid)) }

func setMarker(path string, set bool) error {
	if !set {
		return remove(path)
	}
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d Dir) bar(uid string) string { return filepath.Join(string(d), "barred", uid) }

// Expel kills a pod for good. Deleting it takes the API, which its host may not reach: until then it would be started again, beside its successor.
func (d Dir) Expel(pod Pod) error {
	barred := setMarker(d.bar(pod.UID), true)
	_, err := pod.Kill()
	return errors.Join(barred, err)
}

// Barred reports whether a pod was expelled.
func (d Dir) Barred(uid string) bool { return exists(d.bar(uid)) }

// Unbar lets a pod start again.
func (d Dir) Unbar(uid string) error { return remove(d.bar(uid)) }

// Pod returns one of the list. Error: fs.ErrNotExist.
func (d Dir) Pod(uid string) (Pod, error) {
	pod := Pod{UID: uid}
	data, err := os.ReadFile(d.pod(filepath.Base(uid)))
	if err == nil {
		err = json.Unmarshal(data, &pod)
	}
	return pod, err
}

// Pods returns the list. The error tells of files that could not be read; the
// others are returned all the same.
func (d Dir) Pods() ([]Pod, error) {
	entries, err := os.ReadDir(d.pod(""))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	failed := []error{err}
	var pods []Pod
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), unfinished) {
			continue
		}
		pod, err := d.Pod(entry.Name())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("fenced pod %s: %w", pod.UID, err))
			continue
		}
		pods = append(pods, pod)
	}
	return pods, errors.Join(failed...)
}

// replace makes a file appear whole or not at all.
func replace(path string, data []byte) error {
	if err := os.WriteFile(path+unfinished, data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+unfinished, path)
}
