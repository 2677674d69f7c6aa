package pods

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/fencing"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// Log rotation limits per container.
const (
	logMaxBytes = 10 << 20
	// LogMaxFiles counts the current file too.
	LogMaxFiles = 5
)

// sandboxSpec builds the spec of a pod's sandbox. handler is that of its RuntimeClass.
func sandboxSpec(pod *corev1.Pod, dns DNS, handler string) (engine.SandboxSpec, error) {
	name, err := nodename(pod, dns)
	if err != nil {
		return engine.SandboxSpec{}, err
	}
	s := engine.SandboxSpec{
		PodUID: string(pod.UID), Namespace: pod.Namespace, Name: pod.Name,
		Hostname:              name,
		UserNamespace:         ownUsers(pod),
		Handler:               handler,
		HostNetwork:           pod.Spec.HostNetwork,
		HostIPC:               pod.Spec.HostIPC,
		HostPID:               pod.Spec.HostPID,
		ShareProcessNamespace: pod.Spec.ShareProcessNamespace != nil && *pod.Spec.ShareProcessNamespace,
		CgroupParent:          plan.CgroupParent(pod),
		Resources:             plan.PodResources(pod),
		Identity:              fencing.MayBeSingleton(pod),
		Labels:                podLabels(pod),
	}
	if sc := pod.Spec.SecurityContext; sc != nil && len(sc.Sysctls) > 0 {
		s.Sysctls = map[string]string{}
		for _, ctl := range sc.Sysctls {
			s.Sysctls[sysctl.NormalizeName(ctl.Name)] = ctl.Value
		}
	}
	return s, nil
}

func podLabels(pod *corev1.Pod) map[string]string {
	return map[string]string{plan.LabelPodUID: string(pod.UID), plan.LabelPodNamespace: pod.Namespace, plan.LabelPodName: pod.Name}
}

// volatile reports whether nothing depends on the sync of the host's file system at the container's end. A Job that writes to a volume without
// syncing does depend on it, and so does a static pod, whose exits are not in the exit log.
func volatile(pod *corev1.Pod, c *corev1.Container) bool {
	return !plan.IsStatic(pod) && !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return !m.ReadOnly })
}

// containerSpec builds the spec of one attempt of a container, and creates the host files that it mounts. pod carries its addresses
// in its status. Errors are reported as CreateContainerConfigError, for the user to fix.
func (h *host) containerSpec(ctx context.Context, pod *corev1.Pod, c *corev1.Container, attempt int,
	image engine.Image) (engine.ContainerSpec, error) {
	allocatable := h.cfg.Allocatable()
	env, err := h.environment(ctx, pod, c, allocatable)
	if err != nil {
		return engine.ContainerSpec{}, err
	}
	sec, err := plan.SecurityOf(pod, c, image, h.cfg.SeccompDir)
	if err != nil {
		return engine.ContainerSpec{}, err
	}
	sec.Seccomp = usualProfile(sec.Seccomp, h.cfg.SeccompDir, kubeletSeccompDir)
	mounts, devices, err := h.mounts(ctx, pod, c, image, env)
	if err != nil {
		return engine.ContainerSpec{}, err
	}
	var equipment engine.Equipment
	if h.cfg.Devices.Allocate != nil {
		if equipment, err = h.cfg.Devices.Allocate(ctx, pod, c); err != nil {
			return engine.ContainerSpec{}, err
		}
	}
	mounts = append(equipment.Mounts, mounts...)
	devices = append(equipment.Devices, devices...)
	message, err := h.messageFile(pod, c, attempt)
	if err != nil {
		return engine.ContainerSpec{}, err
	}
	if message != "" {
		mounts = append(mounts, engine.Mount{HostPath: message, ContainerPath: c.TerminationMessagePath})
	}
	values := envMap(env)
	spec := engine.ContainerSpec{
		PodUID: string(pod.UID), Namespace: pod.Namespace, PodName: pod.Name, Name: c.Name, Attempt: attempt,
		Image: c.Image, ImageID: image.ID,
		Command: plan.ExpandAll(c.Command, values), Args: plan.ExpandAll(c.Args, values), Env: append(equipment.Env, env...), WorkDir: c.WorkingDir,
		Stdin: c.Stdin, StdinOnce: c.StdinOnce, TTY: c.TTY,
		Mounts: append(mounts, h.etcMounts(pod, mounts, sec.ReadOnlyRoot)...), Devices: devices, CDI: equipment.CDI,
		Annotations: equipment.Annotations,
		Resources:   plan.ContainerResources(pod, c, allocatable), Security: sec,
		HostPID:     pod.Spec.HostPID,
		SharePID:    pod.Spec.ShareProcessNamespace != nil && *pod.Spec.ShareProcessNamespace,
		LogPath:     h.paths.log(pod, c.Name, attempt),
		LogMaxBytes: logMaxBytes, LogMaxFiles: LogMaxFiles,
		Volatile: volatile(pod, c),
		Labels:   podLabels(pod),
	}
	spec.Piped = composepod.IsPiped(pod, c.Name)
	spec.Unlogged = spec.Piped && pod.Annotations[composepod.OutputAnnotation] == composepod.OutputUnlogged
	if c.Lifecycle != nil && c.Lifecycle.StopSignal != nil {
		spec.StopSignal = string(*c.Lifecycle.StopSignal)
	}
	if err := h.addProcessSettings(&spec, pod); err != nil {
		return engine.ContainerSpec{}, err
	}
	spec.Labels[plan.LabelContainerName] = c.Name
	spec.Labels[plan.LabelMessagePath] = message
	spec.Labels[plan.LabelImageName], spec.Labels[plan.LabelImageDigest] = imageNames(c.Image, image)
	return spec, nil
}

// kubeletSeccompDir is where tools install seccomp profiles on nodes.
const kubeletSeccompDir = "/var/lib/kubelet/seccomp"

// usualProfile returns a seccomp profile's path. If the profile is missing in dir but exists in usual, it returns the path in usual.
func usualProfile(profile, dir, usual string) string {
	name, local := strings.CutPrefix(profile, dir+"/")
	if _, err := os.Stat(profile); !local || err == nil {
		return profile
	}
	if _, err := os.Stat(filepath.Join(usual, name)); err != nil {
		return profile
	}
	return filepath.Join(usual, name)
}

// imageNames returns the image and imageID of a container status: the image's name and its digest reference.
func imageNames(ref string, image engine.Image) (name, digest string) {
	name, digest = ref, image.ID
	for _, n := range image.Names {
		if n == ref || strings.HasSuffix(n, "/"+ref) || strings.HasSuffix(n, "/"+ref+":latest") {
			name = n
		}
	}
	if len(image.Digests) > 0 {
		digest = image.Digests[0]
	}
	return name, digest
}

// messageFile creates the file that is mounted at the container's terminationMessagePath. Any user may write it.
func (h *host) messageFile(pod *corev1.Pod, c *corev1.Container, attempt int) (string, error) {
	if c.TerminationMessagePath == "" {
		return "", nil
	}
	path := h.paths.message(string(pod.UID), c.Name, attempt)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", fmt.Errorf("termination message: %w", err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o666)
	if err != nil {
		return "", fmt.Errorf("termination message: %w", err)
	}
	defer f.Close()
	if err := f.Chmod(0o666); err != nil {
		return "", fmt.Errorf("termination message: %w", err)
	}
	return path, nil
}

// etcMounts returns the mounts of the pod's /etc files, except at paths that the container mounts itself.
func (h *host) etcMounts(pod *corev1.Pod, have []engine.Mount, readOnly bool) []engine.Mount {
	taken := map[string]bool{}
	for _, m := range have {
		taken[filepath.Clean(m.ContainerPath)] = true
	}
	var out []engine.Mount
	for _, name := range etcFiles {
		if target := "/etc/" + name; !taken[target] {
			out = append(out, engine.Mount{HostPath: filepath.Join(h.paths.etc(string(pod.UID)), name), ContainerPath: target, ReadOnly: readOnly})
		}
	}
	return out
}
