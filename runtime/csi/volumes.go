package csi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sync/semaphore"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/atomicfile"
)

// record is a volume's entry in the checkpoint. It has everything that is needed to unmount the volume after a restart.
type record struct {
	Driver string `json:"driver"`
	Handle string `json:"handle"`
	Name   string `json:"name"`
	// Attached means that the driver requires an attachment, so the volume must not be detached while this record exists.
	Attached bool `json:"attached,omitempty"`
	// Staging is the staging path. Staged means that the driver may have staged the volume there.
	Staging string `json:"staging,omitempty"`
	Staged  bool   `json:"staged,omitempty"`
	// Uncertain means that the outcome of the last NodeStageVolume or NodeUnstageVolume is unknown.
	Uncertain bool                   `json:"unsure,omitempty"`
	Pods      map[types.UID]podMount `json:"pods"`
}

// podMount is a pod's mount of a volume. Mounted means that NodePublishVolume was called, and may have succeeded.
type podMount struct {
	Target  string `json:"target"`
	Mounted bool   `json:"mounted,omitempty"`
}

// volumes holds the records and their checkpoint file. The file is written before each call to a driver, so a crash cannot lose a mount.
type volumes struct {
	file string
	log  *slog.Logger

	mu  *sync.Mutex
	all map[string]*volume // by unique name
}

// volume is a record with its lock. Only the holder of the lock changes the record or calls the driver for the volume.
type volume struct {
	record
	key   string
	sem   *semaphore.Weighted
	store *volumes
	// stagedOK and publishedOK mean that NodeStageVolume, or NodePublishVolume for a pod, has succeeded since this process started.
	stagedOK    bool
	publishedOK map[types.UID]bool
	// expandFailed means that NodeExpandVolume has returned a final error, and has not succeeded since.
	expandFailed bool
}

func openVolumes(file string, log *slog.Logger) volumes {
	v := volumes{file: file, log: log, mu: new(sync.Mutex), all: map[string]*volume{}}
	records := map[string]*record{}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &records)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Error("the record of mounted CSI volumes is lost: drain and restart this host", "file", file, "error", err)
	}
	for key, r := range records {
		if r != nil {
			v.add(key, *r)
		}
	}
	return v
}

func (v *volumes) add(key string, r record) *volume {
	if r.Pods == nil {
		r.Pods = map[types.UID]podMount{}
	}
	vol := &volume{record: r, key: key, sem: semaphore.NewWeighted(1), store: v, publishedOK: map[types.UID]bool{}}
	v.all[key] = vol
	return vol
}

// lock waits for a volume's lock. If the volume has no record, lock adds the result of create, or returns nil if create is nil.
func (v *volumes) lock(ctx context.Context, key string, create func() record) (*volume, error) {
	for {
		v.mu.Lock()
		vol := v.all[key]
		if vol == nil && create != nil {
			vol = v.add(key, create())
		}
		v.mu.Unlock()
		if vol == nil {
			return nil, nil
		}
		if err := vol.sem.Acquire(ctx, 1); err != nil {
			return nil, err
		}
		v.mu.Lock()
		current := v.all[key] == vol
		v.mu.Unlock()
		if current {
			return vol, nil
		}
		vol.unlock()
	}
}

func (v *volume) unlock() { v.sem.Release(1) }

// update changes the record and writes the checkpoint.
func (v *volume) update(edit func(r *record)) {
	v.store.mu.Lock()
	defer v.store.mu.Unlock()
	edit(&v.record)
	v.store.save()
}

func (v *volumes) save() {
	records := make(map[string]record, len(v.all))
	for key, vol := range v.all {
		records[key] = vol.record
	}
	text, err := json.Marshal(records)
	if err == nil {
		err = atomicfile.Write(v.file, text, atomicfile.Volatile)
	}
	if err != nil {
		v.log.Error("cannot save the record of mounted CSI volumes", "file", v.file, "error", err)
	}
}

// addPod records that a pod uses the volume, even if the mount later fails. It also records attachRequired, which may change. It reports whether the
// record has changed.
func (v *volume) addPod(pod types.UID, target string, attached bool) bool {
	_, known := v.Pods[pod]
	if known && v.Attached == attached {
		return false
	}
	v.update(func(r *record) {
		r.Attached = attached
		if !known {
			r.Pods[pod] = podMount{Target: target}
		}
	})
	return true
}

func (v *volume) removePod(pod types.UID) {
	delete(v.publishedOK, pod)
	v.update(func(r *record) { delete(r.Pods, pod) })
}

// isStaged reports whether the volume is staged at a path. After a restart, the kernel's mount table must confirm the record.
func (v *volume) isStaged(path string) bool {
	return v.Staged && !v.Uncertain && v.Staging == path && (v.stagedOK || mounted(path))
}

// setStaged records whether the driver may have staged the volume.
func (v *volume) setStaged(path string, staged, uncertain bool) {
	v.update(func(r *record) { r.Staging, r.Staged, r.Uncertain = path, staged, uncertain })
}

// isMounted reports whether the volume is published for a pod. After a restart, the kernel's mount table must confirm the record.
func (v *volume) isMounted(pod types.UID) bool {
	u := v.Pods[pod]
	return u.Mounted && (v.publishedOK[pod] || mounted(u.Target))
}

// isUsedByOtherPod reports whether the volume may be published for another pod.
func (v *volume) isUsedByOtherPod(pod types.UID) bool {
	for uid, mount := range v.Pods {
		if uid != pod && mount.Mounted {
			return true
		}
	}
	return false
}

func (v *volume) setMounted(pod types.UID, isMounted bool) {
	v.update(func(r *record) { r.Pods[pod] = podMount{Target: r.Pods[pod].Target, Mounted: isMounted} })
}

// remove deletes the record of a volume that is unstaged.
func (v *volume) remove() {
	v.store.mu.Lock()
	defer v.store.mu.Unlock()
	delete(v.store.all, v.key)
	v.store.save()
}

func mounted(path string) bool {
	is, err := mountinfo.Mounted(path)
	return err == nil && is
}

// ofPod returns the keys of a pod's volumes.
func (v *volumes) ofPod(pod types.UID) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	var keys []string
	for key, vol := range v.all {
		if _, uses := vol.Pods[pod]; uses {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// unused returns the keys of the volumes that no pod uses.
func (v *volumes) unused() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	var keys []string
	for key, vol := range v.all {
		if len(vol.Pods) == 0 {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

func (v *volumes) pods() []types.UID {
	v.mu.Lock()
	defer v.mu.Unlock()
	seen := map[types.UID]bool{}
	for _, vol := range v.all {
		for pod := range vol.Pods {
			seen[pod] = true
		}
	}
	return slices.Sorted(maps.Keys(seen))
}

func (v *volumes) attachable() []corev1.UniqueVolumeName {
	v.mu.Lock()
	defer v.mu.Unlock()
	var names []corev1.UniqueVolumeName
	for key, vol := range v.all {
		if vol.Attached {
			names = append(names, corev1.UniqueVolumeName(key))
		}
	}
	slices.Sort(names)
	return names
}

// within reports whether a path from a record is below the kubelet directory.
func within(dir, path string) bool {
	below, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(below) && below != "." && filepath.Clean(path) == path
}

// removeMountPoint removes an unmounted mount point and its empty parents. It never deletes a volume's files: a path that is still mounted or not
// empty is an error. The directories that drivers mount into their own pods stay.
func removeMountPoint(dir, driver, target string) error {
	if !within(dir, target) {
		return fmt.Errorf("%q is not the mount point of a CSI volume", target) // a damaged record
	}
	if err := os.Remove(target); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	keep := []string{
		filepath.Join(dir, "pods"), filepath.Join(dir, pluginDir, driver), filepath.Join(dir, devicesDir, "publish"), filepath.Join(dir, devicesDir, "staging"),
	}
	for parent := filepath.Dir(target); len(parent) > len(dir) && !slices.Contains(keep, parent); parent = filepath.Dir(parent) {
		if os.Remove(parent) != nil {
			break
		}
	}
	return nil
}
