package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// emptyDir creates a directory on disk, a tmpfs or a hugetlbfs. The volume belongs to the pod's fsGroup from its creation, and later
// changes by containers are kept.
func (m *Manager) emptyDir(pod *corev1.Pod, v *corev1.Volume) (source, error) {
	dir := m.diskDir(pod.UID, v.Name)
	switch medium := v.EmptyDir.Medium; {
	case medium == corev1.StorageMediumDefault:
		return source{path: dir}, makeOwned(pod, dir)
	case medium == corev1.StorageMediumMemory:
		options := mountOwner(pod, 0o1777) // the default mode of a tmpfs, as with the kubelet
		if size := memoryLimit(pod, v); size > 0 {
			options += fmt.Sprintf(",size=%d", size)
		}
		if err := errors.Join(makeDir(dir, 0o777), m.mountMemory("tmpfs", dir, options)); err != nil {
			return source{}, fmt.Errorf("tmpfs: %w", err)
		}
		return source{path: dir}, nil
	case strings.HasPrefix(string(medium), string(corev1.StorageMediumHugePages)):
		size, err := hugePageSize(pod, medium)
		if err != nil {
			return source{}, err
		}
		options := fmt.Sprintf("%s,pagesize=%d", mountOwner(pod, 0o777), size)
		if err := errors.Join(makeDir(dir, 0o777), m.mountMemory("hugetlbfs", dir, options)); err != nil {
			return source{}, fmt.Errorf("huge pages: %w", err)
		}
		return source{path: dir}, nil
	}
	return source{}, fmt.Errorf("unknown storage medium %q", v.EmptyDir.Medium)
}

// tmpfsMount is the mount of a volume that annotations.Tmpfs lists. It is no larger than the emptyDir that it stands for.
func tmpfsMount(pod *corev1.Pod, vm *corev1.VolumeMount, options []string) engine.Mount {
	i := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == vm.Name })
	mount := plan.TmpfsMount(vm.MountPath, memoryLimit(pod, &pod.Spec.Volumes[i]), options)
	mount.ReadOnly = vm.ReadOnly
	return mount
}

// EmptyDirs returns the directories of a pod's emptyDir volumes on disk. dir is Config.Dir.
func EmptyDirs(dir string, pod *corev1.Pod) (dirs []string) {
	for i := range pod.Spec.Volumes {
		if v := &pod.Spec.Volumes[i]; v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumDefault {
			dirs = append(dirs, filepath.Join(diskRoot(dir), string(pod.UID), v.Name))
		}
	}
	return dirs
}

// makeOwned creates a directory atomically, with its fsGroup already applied.
func makeOwned(pod *corev1.Pod, dir string) error {
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	fresh := dir + ".new" // not a valid volume name
	if err := os.RemoveAll(fresh); err != nil {
		return err
	}
	if err := errors.Join(makeDir(fresh, 0o777), setOwnership(pod, fresh, false)); err != nil {
		return err
	}
	return os.Rename(fresh, dir)
}

// mountOwner returns the mount options that apply fsGroup to a file system's root, as setOwnership does for a directory.
func mountOwner(pod *corev1.Pod, mode int) string {
	if sc := pod.Spec.SecurityContext; sc != nil && sc.FSGroup != nil {
		return fmt.Sprintf("mode=%04o,gid=%d", mode|unix.S_ISGID, *sc.FSGroup)
	}
	return fmt.Sprintf("mode=%04o", mode)
}

// memoryLimit is the size of a memory-backed emptyDir: its limit, and no more than the pod's containers may use together.
func memoryLimit(pod *corev1.Pod, v *corev1.Volume) int64 {
	var sum int64
	for i := range pod.Spec.Containers {
		limit := pod.Spec.Containers[i].Resources.Limits.Memory().Value()
		if limit == 0 {
			sum = 0
			break
		}
		sum += limit
	}
	if l := v.EmptyDir.SizeLimit; l != nil && !l.IsZero() && (sum == 0 || l.Value() < sum) {
		return l.Value()
	}
	return sum
}

// hugePageSize is the size that the medium names ("HugePages-2Mi"), or else the only one that the pod asks for.
func hugePageSize(pod *corev1.Pod, medium corev1.StorageMedium) (int64, error) {
	if text, named := strings.CutPrefix(string(medium), string(corev1.StorageMediumHugePagesPrefix)); named {
		size, err := resource.ParseQuantity(text)
		return size.Value(), err
	}
	sizes := map[string]int64{}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			for name := range list[i].Resources.Requests {
				if text, huge := strings.CutPrefix(string(name), corev1.ResourceHugePagesPrefix); huge {
					size, err := resource.ParseQuantity(text)
					if err != nil {
						return 0, err
					}
					sizes[text] = size.Value()
				}
			}
		}
	}
	if len(sizes) != 1 {
		return 0, fmt.Errorf("medium %q needs requests for exactly one size of huge pages, the pod has %d", medium, len(sizes))
	}
	for _, size := range sizes {
		return size, nil
	}
	return 0, nil
}
