package compose

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/peer/apps/release/variables"
)

func (c *converter) convertMounts(s *service) {
	for _, v := range s.Volumes {
		switch {
		case !path.IsAbs(v.Target):
			c.refuse(s.key("volumes"), "begin the path in the container with /", "%q is not an absolute path", v.Target)
		case v.Type == types.VolumeTypeBind:
			c.mountBind(s, v)
		case v.Type == types.VolumeTypeVolume && v.Source != "":
			c.mountNamedVolume(s, v)
		case v.Type == types.VolumeTypeVolume:
			c.mountAnonymousVolume(s, v)
		case v.Type == types.VolumeTypeTmpfs:
			c.mountTmpfsVolume(s, v)
		case v.Type == types.VolumeTypeImage:
			image := c.Images[MountedImage(v.Source)]
			s.usePullSecret(image.PullSecret)
			s.mountImage(Name("image-"+v.Source), cmp.Or(image.Reference, v.Source), v.Target, cmp.Or(v.Image, &types.ServiceVolumeImage{}).SubPath)
		default:
			c.refuse(s.key("volumes"), "use a named volume", "mounts of type %s are not supported", v.Type)
		}
	}
	for key, targets := range map[string][]string{".data": s.shoal.Data, ".sync": s.shoal.Sync} {
		for _, target := range targets {
			if !slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Target == path.Clean(target) }) {
				c.refuse(s.key(extension+key), "list the target of one of the service's bind mounts", "nothing is mounted at %s", target)
			}
		}
	}
	c.mountTmpfs(s)
	for _, secret := range s.Secrets {
		c.mountFileObject(s, "secrets", types.FileReferenceConfig(secret), types.FileObjectConfig(c.Project.Secrets[secret.Source]))
	}
	for _, config := range s.Configs {
		c.mountFileObject(s, "configs", types.FileReferenceConfig(config), types.FileObjectConfig(c.Project.Configs[config.Source]))
	}
	c.mountImageVolumes(s)
	c.mountNestedRoots(s)
	c.mountUploads(s)

	// The order of the file must not restart pods.
	slices.SortStableFunc(s.container.VolumeMounts, func(a, b corev1.VolumeMount) int { return cmp.Compare(a.MountPath, b.MountPath) })
	for i, mount := range s.container.VolumeMounts {
		if i > 0 && s.container.VolumeMounts[i-1].MountPath == mount.MountPath {
			c.refuse(s.key("volumes"), "remove one of them", "two volumes, secrets or configs are mounted at %s", mount.MountPath)
		}
	}
	slices.Sort(s.seeded)
	if len(s.seeded) > 0 {
		s.pod.Annotations[annotations.Seed] = strings.Join(slices.Compact(s.seeded), ",")
	}
	sortRules(s.rules)
	if len(s.rules) > 0 {
		s.pod.Annotations[annotations.Sync] = annotations.FormatSyncRules(s.rules)
	}
}

func sortRules(rules []annotations.SyncRule) {
	slices.SortFunc(rules, func(a, b annotations.SyncRule) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Path, b.Path))
	})
}

// addVolume adds a volume to the pod once.
func (s *service) addVolume(name string, source corev1.VolumeSource) {
	i, found := slices.BinarySearchFunc(s.pod.Spec.Volumes, name, func(v corev1.Volume, name string) int { return cmp.Compare(v.Name, name) })
	if !found {
		s.pod.Spec.Volumes = slices.Insert(s.pod.Spec.Volumes, i, corev1.Volume{Name: name, VolumeSource: source})
	}
}

// mount adds a volume and its mount. The volume's name is the hint and a hash of its source, so different sources never share a name.
func (s *service) mount(hint string, source corev1.VolumeSource, mount corev1.VolumeMount) string {
	mount.Name = s.addSource(hint, source)
	mount.MountPath = path.Clean(mount.MountPath)
	s.container.VolumeMounts = append(s.container.VolumeMounts, mount)
	return mount.Name
}

// addSource adds a volume, and returns its name.
func (s *service) addSource(hint string, source corev1.VolumeSource) string {
	name := volumeName(hint, source)
	s.addVolume(name, source)
	return name
}

func volumeName(hint string, source corev1.VolumeSource) string {
	return withHash(Name(hint), variables.VolumeHash(hint, source))
}

func (s *service) mounted(target string) bool {
	return slices.ContainsFunc(s.container.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == target }) ||
		slices.ContainsFunc(s.uploads, func(v types.ServiceVolumeConfig) bool { return v.Target == target })
}

func imageSource(reference string) corev1.VolumeSource {
	return corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: reference, PullPolicy: corev1.PullIfNotPresent}}
}

func (s *service) mountImage(hint, reference, target, subPath string) {
	s.mount(hint, imageSource(reference), corev1.VolumeMount{MountPath: target, SubPath: strings.TrimPrefix(subPath, "/"), ReadOnly: true})
}

// onEveryNode are paths that describe a node instead of holding a service's data.
var onEveryNode = []string{
	"/dev", "/etc/ca-certificates", "/etc/group", "/etc/localtime", "/etc/machine-id", "/etc/os-release", "/etc/passwd", "/etc/ssl/certs",
	"/etc/timezone", "/lib/modules", "/proc", "/run/dbus", "/run/udev", "/sys", "/usr/share/zoneinfo", "/usr/src", "/var/run/dbus",
}

func isOnEveryNode(name string) bool {
	return slices.ContainsFunc(onEveryNode, func(dir string) bool { return within(name, dir) })
}

// statelessDevices keep nothing that one pod writes, or give each process that opens them its own state.
var statelessDevices = []string{
	"/dev/dri", "/dev/full", "/dev/fuse", "/dev/kvm", "/dev/log", "/dev/net", "/dev/null", "/dev/random", "/dev/urandom", "/dev/zero",
}

// isDevice reports whether a path on the node may be a disk, a serial port, or another device that two writers would disturb.
func isDevice(name string) bool {
	return within(name, "/dev") && !slices.ContainsFunc(statelessDevices, func(device string) bool { return within(name, device) })
}

// within reports whether a slash-separated path is dir or below it.
func within(name, dir string) bool {
	return name == dir || strings.HasPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}

func (c *converter) mountHostPath(s *service, v types.ServiceVolumeConfig) {
	source := &corev1.HostPathVolumeSource{Path: path.Clean(v.Source)}
	mount := corev1.VolumeMount{MountPath: v.Target, ReadOnly: v.ReadOnly}
	switch propagation := strings.TrimPrefix(cmp.Or(v.Bind, &types.ServiceVolumeBind{}).Propagation, "r"); {
	case propagation == "shared" && s.Privileged:
		mount.MountPropagation = new(corev1.MountPropagationBidirectional)
	case propagation == "shared":
		c.refuse(s.key("volumes"), "set `privileged: true`, or use rslave", "only privileged containers share their mounts with the node")
	case propagation == "slave":
		mount.MountPropagation = new(corev1.MountPropagationHostToContainer)
	}
	s.mount("host-"+source.Path, corev1.VolumeSource{HostPath: source}, mount)
	if isDevice(source.Path) {
		s.useStorage("the device "+source.Path, v.ReadOnly)
	}
	if s.global || isOnEveryNode(source.Path) {
		return
	}
	s.shared = append(s.shared, hostPathPrefix+source.Path)
	if !v.ReadOnly {
		s.useVolume(source.Path+" on the node", false)
	}
}

const hostPathPrefix = "host path "
