package compose

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/safesysctl"
)

func (c *converter) convertSecurity(s *service) {
	container, pod := &corev1.SecurityContext{}, &corev1.PodSecurityContext{}
	if s.Privileged {
		container.Privileged = new(true)
	}
	if s.ReadOnly {
		container.ReadOnlyRootFilesystem = new(true)
	}
	if len(s.CapAdd)+len(s.CapDrop) > 0 {
		container.Capabilities = &corev1.Capabilities{Add: capabilities(s.CapAdd), Drop: capabilities(s.CapDrop)}
	}
	c.convertUser(s, container)
	for _, option := range s.SecurityOpt {
		c.convertSecurityOption(s, option, container)
	}
	for _, group := range s.GroupAdd {
		if id := numericID(group); id != nil {
			pod.SupplementalGroups = append(pod.SupplementalGroups, *id)
		} else {
			c.refuse(s.key("group_add"), "use the group's number", "%q is a name", group)
		}
	}
	c.convertNamespaces(s)
	pod.Sysctls = c.convertSysctls(s)
	if *container != (corev1.SecurityContext{}) {
		s.container.SecurityContext = container
	}
	if len(pod.Sysctls)+len(pod.SupplementalGroups) > 0 {
		s.pod.Spec.SecurityContext = pod
	}
}

// ofInterface matches the sysctls of one network interface, whose name is the group.
var ofInterface = regexp.MustCompile(`^net\.ipv[46]\.(?:conf|neigh)\.([^.]+)\.`)

func (c *converter) convertSysctls(s *service) (sysctls []corev1.Sysctl) {
	key := s.key("sysctls")
	for _, name := range sortedKeys(s.Sysctls) {
		dotted := strings.ReplaceAll(name, "/", ".")
		isNet, link := strings.HasPrefix(dotted, "net."), ofInterface.FindStringSubmatch(dotted)
		switch {
		case !safesysctl.Has(dotted) && !isNet:
			c.refuse(key, "remove it, or set `privileged: true` and run sysctl in the entrypoint", "pods may not set %s", name)
		case s.pod.Spec.HostNetwork && isNet, s.pod.Spec.HostIPC && !isNet:
			c.refuse(key, "set it on the nodes", "%s would change the node, whose namespace the service uses", name)
		case link != nil && !slices.Contains([]string{"all", "default", "lo"}, link[1]):
			c.refuse(key, "write default in the place of "+link[1], "%s is set before the pod has that interface", name)
		case !safesysctl.Has(dotted):
			s.pod.Annotations[annotations.NetSysctls] = "true"
		}
		sysctls = append(sysctls, corev1.Sysctl{Name: name, Value: s.Sysctls[name]})
	}
	return sysctls
}

func capabilities(names []string) []corev1.Capability {
	var out []corev1.Capability
	for _, name := range names {
		out = append(out, corev1.Capability(strings.TrimPrefix(strings.ToUpper(name), "CAP_")))
	}
	return out
}

func numericID(text string) *int64 {
	id, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return nil
	}
	return new(int64(id))
}

func (c *converter) convertUser(s *service, container *corev1.SecurityContext) {
	// "${UID}:${GID}" is ":" if the shell does not export them. Docker then runs the container as root, which is rarely what was meant.
	user, group, _ := strings.Cut(s.User, ":")
	uid, gid := numericID(user), numericID(group)
	value := strings.TrimSuffix(s.User, ":")
	_, err := annotations.Users(map[string]string{annotations.User: value})
	switch {
	case s.User == "":
	case uid != nil && (gid != nil || group == ""):
		container.RunAsUser, container.RunAsGroup = uid, gid
	case err != nil || strings.ContainsAny(value, "=, "):
		c.refuse(s.key("user"), "write USER or USER:GROUP, and set the variables that it uses", "%q names no user", s.User)
	default:
		s.pod.Annotations[annotations.User] = value
	}
}

func (c *converter) convertSecurityOption(s *service, option string, container *corev1.SecurityContext) {
	name, value := option, ""
	if i := strings.IndexAny(option, ":="); i >= 0 {
		name, value = option[:i], option[i+1:]
	}
	switch {
	case name == "no-new-privileges" && value == "false":
	case name == "no-new-privileges" && s.Privileged:
		c.refuse(s.key("security_opt"), "remove one of them", "no-new-privileges cannot be combined with privileged")
	case name == "no-new-privileges":
		container.AllowPrivilegeEscalation = new(false)
	case name == "seccomp" && value == "unconfined":
		container.SeccompProfile = &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined}
	case name == "apparmor" && value == "unconfined":
		container.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}
	case name == "seccomp" && value == "builtin", name == "apparmor" && value == "docker-default":
	case name == "apparmor" && value != "":
		container.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeLocalhost, LocalhostProfile: &value}
	case name == "label" && value == "disable":
		container.SELinuxOptions = &corev1.SELinuxOptions{Type: "spc_t"}
	default:
		c.refuse(s.key("security_opt"), "remove the option, or deploy this service from a manifest", "%s is not supported", option)
	}
}

func (c *converter) convertNamespaces(s *service) {
	for _, n := range []struct {
		key, value string
		allowed    []string
	}{
		{"network_mode", s.NetworkMode, []string{"host", "none", "bridge", "default"}},
		{"pid", s.Pid, []string{"host"}},
		{"ipc", s.Ipc, []string{"host", "private", "shareable", "none"}},
		{"cgroup", s.Cgroup, []string{"private"}},
	} {
		switch {
		case n.value == "" || slices.Contains(n.allowed, n.value):
		case strings.Contains(n.value, ":"):
			c.refuse(s.key(n.key), "reach the other service by its name, or deploy both as one pod from a manifest",
				"services cannot share a namespace (%s)", n.value)
		default:
			c.refuse(s.key(n.key), "remove the key, or use "+strings.Join(n.allowed, ", "), "%s is not supported", n.value)
		}
	}
	spec := &s.pod.Spec
	spec.HostNetwork, spec.HostPID, spec.HostIPC = s.NetworkMode == "host", s.Pid == "host", s.Ipc == "host"
	if s.Uts == "host" && !spec.HostNetwork {
		c.refuse(s.key("uts"), "set hostname, or `network_mode: host`", "only pods on the node's network have the node's hostname")
	}
	// The sandbox's process then has PID 1, and reaps orphans.
	if s.Init != nil && *s.Init && !spec.HostPID {
		spec.ShareProcessNamespace = new(true)
	}
}
