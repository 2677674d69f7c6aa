// Package writers says which persistent storage a pod can write to. It is pure.
//
// No pod starts on a volume while a pod that it replaces runs there. Three parts enforce that, and must agree on what a volume is: a release
// stops the workload that another takes over from, the shard leader creates the new pod after the old one was deleted, and the node starts the
// new pod after the old one has stopped. docs/design/releases.md has the design.
package writers

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// Target is a directory of a claim or of an NFS server, or a path on the node if it has neither. Path is absolute and clean.
type Target struct{ Claim, Server, Path string }

// String names the target in a message.
func (t Target) String() string {
	switch {
	case t.Claim != "":
		return "the claim " + t.Claim
	case t.Server != "":
		return "the NFS export " + t.Server + ":" + t.Path
	}
	return "the path " + t.Path + " on the node"
}

// IsOnNode reports whether the target is a path on the node.
func (t Target) IsOnNode() bool { return t.Claim == "" && t.Server == "" }

// Overlaps reports whether two targets in one namespace hold the same files. Paths on a node must be equal: an agent that mounts /var or /
// does not replace every pod that has a directory below.
func (t Target) Overlaps(other Target) bool {
	if t.IsOnNode() || t.Claim != other.Claim || t.Server != other.Server {
		return t == other
	}
	return within(t.Path, other.Path) || within(other.Path, t.Path)
}

func within(name, dir string) bool {
	return dir == "/" || name == dir || strings.HasPrefix(name, dir+"/")
}

// systemPaths are the node's own files, which unrelated pods mount, often without readOnly.
var systemPaths = []string{
	"/bin", "/dev", "/etc/ca-certificates", "/etc/group", "/etc/localtime", "/etc/machine-id", "/etc/os-release", "/etc/passwd", "/etc/ssl/certs",
	"/etc/timezone", "/lib", "/proc", "/run", "/sbin", "/sys", "/usr/bin", "/usr/lib", "/usr/sbin", "/usr/share/zoneinfo", "/usr/src",
	"/var/lib/kubelet", "/var/log", "/var/run",
}

// isChannel reports whether a host path is a socket or a character device, which holds no data. Most manifests give a socket no type.
func isChannel(source *corev1.HostPathVolumeSource) bool {
	kind := ptr.Deref(source.Type, "")
	return kind == corev1.HostPathSocket || kind == corev1.HostPathCharDev || slices.Contains([]string{".sock", ".socket"}, path.Ext(source.Path))
}

// Of returns what the containers of a pod mount for writing. A claim that no container mounts does not count.
func Of(pod *corev1.PodSpec) (targets []Target) {
	for i := range pod.Volumes {
		volume := &pod.Volumes[i]
		var root Target
		isDisk := false
		switch claim := volume.PersistentVolumeClaim; {
		case claim != nil && !claim.ReadOnly:
			root.Claim = claim.ClaimName
		case volume.NFS != nil && !volume.NFS.ReadOnly:
			root.Server = volume.NFS.Server
			root.Path = volume.NFS.Path
		case volume.HostPath != nil && !isChannel(volume.HostPath):
			root.Path = volume.HostPath.Path
			isDisk = ptr.Deref(volume.HostPath.Type, "") == corev1.HostPathBlockDev
		default:
			continue
		}
		for _, subPath := range writableMounts(pod, volume.Name) {
			target := Target{Claim: root.Claim, Server: root.Server, Path: path.Join("/", root.Path, subPath)}
			if !target.IsOnNode() || isDisk || !slices.ContainsFunc(systemPaths, func(dir string) bool { return within(target.Path, dir) }) {
				targets = append(targets, target)
			}
		}
	}
	return targets
}

// writableMounts returns the subPath of each mount. A subPathExpr and a block device count as the whole volume.
func writableMounts(pod *corev1.PodSpec, volume string) (subPaths []string) {
	for _, containers := range [][]corev1.Container{pod.InitContainers, pod.Containers} {
		for i := range containers {
			for _, mount := range containers[i].VolumeMounts {
				if mount.Name == volume && !mount.ReadOnly {
					subPaths = append(subPaths, mount.SubPath)
				}
			}
			if slices.ContainsFunc(containers[i].VolumeDevices, func(device corev1.VolumeDevice) bool { return device.Name == volume }) {
				subPaths = append(subPaths, "")
			}
		}
	}
	return subPaths
}

// Overlap reports whether a target of a overlaps one of b.
func Overlap(a, b []Target) bool {
	return slices.ContainsFunc(a, func(t Target) bool { return slices.ContainsFunc(b, t.Overlaps) })
}
