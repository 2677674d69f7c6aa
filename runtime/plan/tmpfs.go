package plan

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
	"shoal/runtime/engine"
)

// TmpfsMount returns a tmpfs with Docker's defaults and the options of annotations.Tmpfs. size is in bytes, or 0 for the kernel's default.
func TmpfsMount(target string, size int64, options []string) engine.Mount {
	all := append([]string{"nosuid", "nodev"}, options...)
	if !slices.Contains(options, "exec") {
		all = append(all, "noexec")
	}
	// Without a mode, runc would copy that of the image's directory, which often only root can write to.
	if !slices.ContainsFunc(options, func(option string) bool { return strings.HasPrefix(option, "mode=") }) {
		all = append(all, "mode=1777")
	}
	if size > 0 {
		all = append(all, fmt.Sprint("size=", size))
	}
	return engine.Mount{ContainerPath: target, Tmpfs: all}
}

// SharedMemory returns the /dev/shm of a Compose service's container, which is new at each start as in Docker. Other containers share their pod's.
func SharedMemory(pod *corev1.Pod, c *corev1.Container) []engine.Mount {
	const target = "/dev/shm"
	isService := pod.Labels[composepod.ProjectLabel] != "" && len(pod.Spec.Containers) > 0 && pod.Spec.Containers[0].Name == c.Name
	if !isService || pod.Spec.HostIPC || slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool {
		return slices.Contains([]string{target, "/dev"}, path.Join("/", m.MountPath))
	}) {
		return nil
	}
	return []engine.Mount{TmpfsMount(target, engine.ShmSize, nil)}
}
