package plan

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
)

// SecurityOf merges the pod's and the container's security contexts; the container's takes precedence. Without a seccomp profile, the runtime's
// default applies. It returns an error if the container violates runAsNonRoot, or the annotation shoal.io/user is invalid.
func SecurityOf(pod *corev1.Pod, c *corev1.Container, image engine.Image, seccompDir string) (engine.Security, error) {
	ps, cs := pod.Spec.SecurityContext, c.SecurityContext
	if ps == nil {
		ps = &corev1.PodSecurityContext{}
	}
	if cs == nil {
		cs = &corev1.SecurityContext{}
	}
	s := engine.Security{
		Privileged:         cs.Privileged != nil && *cs.Privileged,
		User:               first(cs.RunAsUser, ps.RunAsUser),
		Group:              first(cs.RunAsGroup, ps.RunAsGroup),
		SupplementalGroups: append([]int64(nil), ps.SupplementalGroups...),
		StrictSupplemental: ps.SupplementalGroupsPolicy != nil && *ps.SupplementalGroupsPolicy == corev1.SupplementalGroupsPolicyStrict,
		ReadOnlyRoot:       cs.ReadOnlyRootFilesystem != nil && *cs.ReadOnlyRootFilesystem,
		NoNewPrivileges:    cs.AllowPrivilegeEscalation != nil && !*cs.AllowPrivilegeEscalation,
		UnmaskedProc:       cs.ProcMount != nil && *cs.ProcMount == corev1.UnmaskedProcMount,
	}
	if ps.FSGroup != nil {
		s.SupplementalGroups = append(s.SupplementalGroups, *ps.FSGroup)
	}
	if cs.Capabilities != nil {
		s.AddCaps, s.DropCaps = capNames(cs.Capabilities.Add), capNames(cs.Capabilities.Drop)
	}
	s.Seccomp = seccomp(first(cs.SeccompProfile, ps.SeccompProfile), s.Privileged, seccompDir)
	s.AppArmor = appArmor(first(cs.AppArmorProfile, ps.AppArmorProfile), s.Privileged)
	if se := first(cs.SELinuxOptions, ps.SELinuxOptions); se != nil && wantsLabel(se) {
		s.SELinuxUser = se.User
		s.SELinux = strings.Join([]string{cmp.Or(se.Role, "system_r"), se.Type, cmp.Or(se.Level, "s0")}, ":")
	}
	if s.User == nil {
		var err error
		if s.UserName, err = annotations.UserOf(pod, c.Name); err != nil { // the image's user may be root
			return s, err
		}
	}
	if nonRoot := first(cs.RunAsNonRoot, ps.RunAsNonRoot); nonRoot != nil && *nonRoot {
		if err := checkNonRoot(c.Name, PodText(pod), s.User, cmp.Or(s.UserName, image.User)); err != nil {
			if s.UserName != "" {
				err = fmt.Errorf("%s replaces the image's user: %w", annotations.User, err)
			}
			return s, err
		}
	}
	return s, nil
}

// wantsLabel reports whether the options request an SELinux label. Containers have none by default, so there is no type to which a level could apply.
// spc_t means "unconfined", and not every policy has that type.
func wantsLabel(options *corev1.SELinuxOptions) bool {
	return options.Type != "" && options.Type != "spc_t"
}

// first returns the first pointer that is set.
func first[T any](list ...*T) *T {
	for _, v := range list {
		if v != nil {
			return v
		}
	}
	return nil
}

func capNames(list []corev1.Capability) []string {
	out := make([]string, len(list))
	for i, c := range list {
		out[i] = strings.TrimPrefix(strings.ToUpper(string(c)), "CAP_")
	}
	return out
}

func seccomp(p *corev1.SeccompProfile, privileged bool, dir string) string {
	switch {
	case privileged, p != nil && p.Type == corev1.SeccompProfileTypeUnconfined:
		return "unconfined"
	case p != nil && p.Type == corev1.SeccompProfileTypeLocalhost && p.LocalhostProfile != nil:
		return filepath.Join(dir, filepath.Clean("/"+*p.LocalhostProfile))
	}
	return defaultSeccomp
}

const defaultSeccomp = "runtime/default"

func appArmor(p *corev1.AppArmorProfile, privileged bool) string {
	switch {
	case privileged, p != nil && p.Type == corev1.AppArmorProfileTypeUnconfined:
		return "unconfined"
	case p != nil && p.Type == corev1.AppArmorProfileTypeLocalhost && p.LocalhostProfile != nil:
		return *p.LocalhostProfile
	}
	return ""
}

// checkNonRoot refuses a container that would, or might, run as root.
func checkNonRoot(container, pod string, user *int64, imageUser string) error {
	if user != nil {
		if *user == 0 {
			return fmt.Errorf("container's runAsUser breaks non-root policy (pod: %q, container: %s)", pod, container)
		}
		return nil
	}
	name, _, _ := strings.Cut(imageUser, ":")
	if name == "" {
		name = "0"
	}
	id, err := strconv.ParseInt(name, 10, 64)
	switch {
	case err != nil:
		return fmt.Errorf("container has runAsNonRoot and image has non-numeric user (%s), cannot verify user is non-root (pod: %q, container: %s)",
			name, pod, container)
	case id == 0:
		return fmt.Errorf("container has runAsNonRoot and image will run as root (pod: %q, container: %s)", pod, container)
	}
	return nil
}
