package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
)

// tmpfsDefaults are the options that hold anyway, or that change nothing in memory.
var tmpfsDefaults = strings.Fields("defaults nosuid nodev async sync dirsync atime noatime relatime norelatime strictatime diratime nodiratime")

// mountTmpfs mounts the key tmpfs, and a /dev/shm of another size. The node provides the usual one.
func (c *converter) mountTmpfs(s *service) {
	for _, entry := range s.Tmpfs {
		target, options, _ := strings.Cut(entry, ":")
		c.mountMemory(s, s.key("tmpfs"), target, strings.FieldsFunc(options, func(r rune) bool { return r == ',' }))
	}
	if s.ShmSize > 0 && !s.mounted("/dev/shm") {
		c.mountMemory(s, s.key("shm_size"), "/dev/shm", []string{fmt.Sprintf("size=%d", s.ShmSize)})
	}
}

// mountTmpfsVolume mounts an entry of volumes.
func (c *converter) mountTmpfsVolume(s *service, v types.ServiceVolumeConfig) {
	settings := cmp.Or(v.Tmpfs, &types.ServiceVolumeTmpfs{})
	options := []string{fmt.Sprintf("size=%d", settings.Size)}
	if settings.Mode != 0 {
		options = append(options, fmt.Sprintf("mode=%o", settings.Mode))
	}
	if v.ReadOnly {
		options = append(options, "ro")
	}
	c.mountMemory(s, s.key("volumes"), v.Target, options)
}

// mountMemory takes options of mount(8). The volume is an emptyDir, which Pod Security allows and which a node of 0.7 can mount.
func (c *converter) mountMemory(s *service, key, target string, options []string) {
	var limit types.UnitBytes
	var ignored []string
	passed := map[string]string{} // the last option of each name counts
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); {
		case name == "size":
			if limit.DecodeMapstructure(value) != nil {
				c.refuse(key, "write a size such as 64m", "%s is not a size in bytes", option)
			}
		case annotations.IsTmpfsOption(option):
			passed[name] = option
		case name == "mode" || name == "uid" || name == "gid":
			c.refuse(key, "write numbers, such as mode=0700,uid=1000,gid=1000", "%s is not valid for the tmpfs at %s", strconv.Quote(option), target)
		case option == "noexec":
			delete(passed, "exec")
		case option == "rw":
			delete(passed, "ro")
		case !slices.Contains(tmpfsDefaults, option):
			ignored = append(ignored, option)
		}
	}
	if len(ignored) > 0 {
		c.warn(warning.Ignored, key, "these options of the tmpfs at %s are ignored: %s", target, strings.Join(ignored, ","))
	}
	dir := &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}
	if limit := size(limit); !limit.IsZero() {
		dir.SizeLimit = limit
	}
	entry := s.mount(target, corev1.VolumeSource{EmptyDir: dir}, corev1.VolumeMount{MountPath: target})
	for _, name := range sortedKeys(passed) {
		entry += ":" + passed[name]
	}
	if s.hasNewDefault("its tmpfs is now new at each start, with Docker's options") {
		entries := append(strings.FieldsFunc(s.pod.Annotations[annotations.Tmpfs], func(r rune) bool { return r == ',' }), entry)
		slices.Sort(entries)
		s.pod.Annotations[annotations.Tmpfs] = strings.Join(entries, ",")
	}
}
