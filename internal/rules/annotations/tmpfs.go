package annotations

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Tmpfs lists memory-backed emptyDir volumes of a pod, separated by commas, each with its options: "run,keys:mode=0700:uid=1000:exec".
// A container that mounts such a volume gets a tmpfs of its own there, which is new at each start.
const Tmpfs = "shoal.io/tmpfs"

// IsTmpfsOption reports whether [Tmpfs] accepts a mount option. The annotation is open to every tenant, so it has no option that gives a
// container more than the emptyDir does, such as suid, dev or size.
func IsTmpfsOption(option string) bool {
	var err error
	switch name, value, _ := strings.Cut(option, "="); name {
	case "mode":
		_, err = strconv.ParseUint(value, 8, 12)
	case "uid", "gid":
		var id uint64
		id, err = strconv.ParseUint(value, 10, 31)
		return err == nil && strconv.FormatUint(id, 10) == value // the kernel takes a leading 0 for octal
	default:
		return option == "exec" || option == "ro"
	}
	return err == nil
}

// maxTmpfsOptions is how many different options there are.
const maxTmpfsOptions = 5

// TmpfsVolumes reads [Tmpfs]: the options by the names of the volumes.
func TmpfsVolumes(annotations map[string]string, spec *corev1.PodSpec) (map[string][]string, error) {
	volumes := map[string][]string{}
	entries, errs := list(annotations, Tmpfs)
	for _, entry := range entries {
		parts := strings.SplitN(entry, ":", 1+maxTmpfsOptions)
		name, options := parts[0], parts[1:]
		inMemory := slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
			return v.Name == name && v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumMemory
		})
		switch invalid := slices.IndexFunc(options, func(option string) bool { return !IsTmpfsOption(option) }); {
		case !inMemory:
			errs = append(errs, fmt.Errorf("%s: the pod has no emptyDir with the medium Memory named %.100q", Tmpfs, name))
		case invalid >= 0:
			errs = append(errs, fmt.Errorf("%s: %.100q is none of mode=OCTAL, uid=ID, gid=ID, exec and ro", Tmpfs, options[invalid]))
		default:
			volumes[name] = options
		}
	}
	return volumes, errors.Join(errs...)
}

// CheckTmpfs says, one problem a line, which entries of [Tmpfs] have no effect.
func CheckTmpfs(object runtime.Object) error {
	w, ok := workloadOf(object)
	if !ok {
		return nil
	}
	_, err := TmpfsVolumes(w.pod.Annotations, w.spec)
	return errors.Join(w.misplaced(Tmpfs), err)
}
