//go:build linux

package containerd

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/contrib/seccomp"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/containerd/v2/pkg/oci"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"

	"shoal/internal/order"
	"shoal/runtime/containerd/imagestore"
	"shoal/runtime/engine"
)

const (
	defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	shimGroup   = "io.containerd.runc.v2.group" // containers with the same value share a shim
)

// specInput is the input for one container's OCI spec.
type specInput struct {
	id      string
	spec    engine.ContainerSpec
	sandbox *sandbox
	image   ocispec.ImageConfig
	files   imagestore.Files
	target  int  // process whose pid namespace is joined; 0 = a new one
	pause   bool // the pod's pause process
}

// specBuilder builds the OCI specs of containers.
type specBuilder struct {
	cgroups *cgroupTree
	oomMin  int // the lowest oom_score_adj that containers may get
}

// buildSpec builds the OCI spec. An invalid input gives engine.ErrConfig.
func (m *specBuilder) buildSpec(ctx context.Context, in specInput) (*oci.Spec, error) {
	s, err := oci.GenerateSpec(ctx, nil, &containers.Container{ID: in.id})
	if err != nil {
		return nil, err
	}
	for _, part := range []func(context.Context, *oci.Spec, specInput) error{
		specProcess, specUser, m.specNamespaces, m.specMounts, specDevices, m.specResources, specSecurity, specCDI,
	} {
		if err := part(ctx, s, in); err != nil {
			return nil, fmt.Errorf("%w: %w", engine.ErrConfig, err)
		}
	}
	return s, nil
}

// specProcess sets command, environment and directory by the rules of
// https://kubernetes.io/docs/tasks/inject-data-application/define-command-argument-container/
func specProcess(_ context.Context, s *oci.Spec, in specInput) error {
	entrypoint, arguments := in.image.Entrypoint, in.image.Cmd
	if len(in.spec.Command) > 0 {
		entrypoint, arguments = in.spec.Command, in.spec.Args
	} else if len(in.spec.Args) > 0 {
		arguments = in.spec.Args
	}
	s.Process.Args = slices.Concat(entrypoint, arguments)
	if len(s.Process.Args) == 0 {
		return fmt.Errorf("neither the container nor its image specifies a command")
	}
	s.Process.Env = environment(in)
	s.Process.Cwd = "/"
	if in.spec.WorkDir != "" {
		s.Process.Cwd = in.spec.WorkDir
	} else if in.image.WorkingDir != "" {
		s.Process.Cwd = in.image.WorkingDir
	}
	if !filepath.IsAbs(s.Process.Cwd) {
		return fmt.Errorf("working directory %q is not absolute", s.Process.Cwd)
	}
	s.Process.Terminal = in.spec.TTY
	s.Process.NoNewPrivileges = in.spec.Security.NoNewPrivileges
	s.Process.Rlimits = nil // the node's own, as with other runtimes
	for _, limit := range in.spec.Ulimits {
		s.Process.Rlimits = append(s.Process.Rlimits,
			specs.POSIXRlimit{Type: "RLIMIT_" + strings.ToUpper(limit.Name), Soft: limit.Soft, Hard: limit.Hard})
	}
	s.Root.Readonly = in.spec.Security.ReadOnlyRoot
	s.Annotations = map[string]string{}
	maps.Copy(s.Annotations, in.spec.Annotations)
	s.Annotations[shimGroup] = in.spec.PodUID
	if in.sandbox.Runtime != "" {
		maps.Copy(s.Annotations, in.sandbox.criAnnotations(in))
	}
	return nil
}

// environment merges the container's variables into the image's. A later value replaces an earlier one and keeps its position.
func environment(in specInput) []string {
	var env []string
	place := map[string]int{}
	add := func(name, entry string) {
		if i, ok := place[name]; ok {
			env[i] = entry
			return
		}
		place[name] = len(env)
		env = append(env, entry)
	}
	add("PATH", defaultPath)
	if in.spec.TTY {
		add("TERM", "TERM=xterm")
	}
	for _, entry := range in.image.Env {
		name, _, _ := strings.Cut(entry, "=")
		add(name, entry)
	}
	for _, v := range in.spec.Env {
		add(v.Name, v.Name+"="+v.Value)
	}
	return env
}

func (m *specBuilder) specNamespaces(_ context.Context, s *oci.Spec, in specInput) error {
	list := []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	pin := func(kind specs.LinuxNamespaceType, name string) {
		list = append(list, specs.LinuxNamespace{Type: kind, Path: filepath.Join(in.sandbox.dir, name)})
	}
	if !in.sandbox.HostNetwork {
		pin(specs.NetworkNamespace, pinNet)
		pin(specs.UTSNamespace, pinUTS)
	}
	if !in.sandbox.HostIPC {
		pin(specs.IPCNamespace, pinIPC)
	}
	switch {
	case in.spec.HostPID:
	case in.target != 0:
		list = append(list, specs.LinuxNamespace{Type: specs.PIDNamespace, Path: fmt.Sprintf("/proc/%d/ns/pid", in.target)})
	default:
		list = append(list, specs.LinuxNamespace{Type: specs.PIDNamespace})
	}
	// With v1 the cgroup mount shows the container's own cgroups anyway.
	if m.cgroups.unified && !in.spec.Security.Privileged {
		list = append(list, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
	if ids := in.sandbox.idMap(); ids != nil {
		pin(specs.UserNamespace, pinUser)
		s.Linux.UIDMappings, s.Linux.GIDMappings = ids, ids // the namespace's own mappings; containerd reads the bundle's owner here
	}
	s.Linux.Namespaces = list
	s.Hostname = "" // the uts namespace has it
	return nil
}

func (m *specBuilder) specMounts(_ context.Context, s *oci.Spec, in specInput) error {
	s.Mounts = slices.DeleteFunc(s.Mounts, func(m specs.Mount) bool {
		return m.Destination == "/run" || m.Destination == "/dev/shm"
	})
	shm := "/dev/shm"
	if !in.sandbox.HostIPC {
		shm = filepath.Join(in.sandbox.dir, shmDir)
	}
	mode := "ro"
	if in.spec.Security.Privileged {
		mode = "rw"
		for i := range s.Mounts {
			if s.Mounts[i].Destination == "/sys" {
				s.Mounts[i].Options = []string{"nosuid", "noexec", "nodev", "rw"}
			}
		}
	}
	s.Mounts = append(s.Mounts,
		specs.Mount{Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup",
			Options: []string{"nosuid", "noexec", "nodev", "relatime", mode}},
		specs.Mount{Destination: "/dev/shm", Type: "bind", Source: shm, Options: []string{"rbind", "rw", "nosuid", "nodev", "noexec"}},
	)
	// A mount must not hide another that lies deeper.
	mounts := slices.Clone(in.spec.Mounts)
	order.By(mounts, func(a, b *engine.Mount) int { return depth(a.ContainerPath) - depth(b.ContainerPath) })
	for _, m := range mounts {
		// The caller's mount replaces a default one at the same place.
		s.Mounts = slices.DeleteFunc(s.Mounts, func(old specs.Mount) bool { return old.Destination == filepath.Clean(m.ContainerPath) })
		if m.Tmpfs != nil {
			s.Mounts = append(s.Mounts, tmpfsMount(m))
			continue
		}
		mount, err := bindMount(m)
		if err != nil {
			return err
		}
		if !strings.HasPrefix(m.HostPath, in.sandbox.imageDir("")) { // images are mapped already
			// With an ID-mapped mount, a file has the same owner ID in the pod as on the host.
			mount.UIDMappings, mount.GIDMappings = in.sandbox.idMap(), in.sandbox.idMap()
			if err := in.sandbox.canMap(m); err != nil {
				return err
			}
		}
		s.Mounts = append(s.Mounts, mount)
		// Mount events reach the container only if its root is a slave or shared, and leave it only if its root is shared.
		if root := &s.Linux.RootfsPropagation; mount.Options[1] == "rshared" || mount.Options[1] == "rslave" && *root != "rshared" {
			*root = mount.Options[1]
		}
	}
	return nil
}

// depth is how many directories a path goes down.
func depth(path string) int { return strings.Count(filepath.Clean("/"+path+"/"), "/") }

func tmpfsMount(m engine.Mount) specs.Mount {
	options := slices.Clone(m.Tmpfs)
	if m.ReadOnly {
		options = append(options, "ro")
	}
	return specs.Mount{Destination: filepath.Clean(m.ContainerPath), Type: "tmpfs", Source: "tmpfs", Options: options}
}

func bindMount(m engine.Mount) (specs.Mount, error) {
	propagation := m.Propagation
	switch propagation {
	case "", "private":
		propagation = "rprivate"
	case "rslave", "rshared":
	default:
		return specs.Mount{}, fmt.Errorf("mount %s: unknown propagation %q", m.ContainerPath, m.Propagation)
	}
	if _, err := os.Stat(m.HostPath); err != nil {
		return specs.Mount{}, fmt.Errorf("mount %s: %w", m.ContainerPath, err)
	}
	mode := "rw"
	switch {
	case m.ReadOnly && m.RecursiveReadOnly:
		mode = "rro"
	case m.ReadOnly:
		mode = "ro"
	}
	return specs.Mount{
		Destination: filepath.Clean(m.ContainerPath),
		Type:        "bind",
		Source:      m.HostPath,
		Options:     []string{"rbind", propagation, mode},
	}, nil
}

// specCDI applies the vendors' CDI specs from /etc/cdi and /var/run/cdi.
func specCDI(_ context.Context, s *oci.Spec, in specInput) error {
	if len(in.spec.CDI) == 0 {
		return nil
	}
	known, err := cdi.NewCache(cdi.WithAutoRefresh(false)) // read now: drivers write them just before
	if err != nil {
		return err
	}
	if _, err := known.InjectDevices(s, in.spec.CDI...); err != nil {
		return fmt.Errorf("devices %s: %w", strings.Join(in.spec.CDI, ", "), err)
	}
	return nil
}

func (m *specBuilder) specResources(_ context.Context, s *oci.Spec, in specInput) error {
	s.Linux.CgroupsPath = filepath.Join(in.sandbox.Cgroup, in.id)
	score := max(in.spec.Resources.OOMScoreAdj, m.oomMin)
	s.Process.OOMScoreAdj = &score
	devices := s.Linux.Resources.Devices
	s.Linux.Resources = m.cgroups.resources(in.spec.Resources)
	s.Linux.Resources.Devices = devices
	return nil
}

// resources translates limits into OCI form.
func (t *cgroupTree) resources(r engine.Resources) *specs.LinuxResources {
	cpu, memory := &specs.LinuxCPU{}, &specs.LinuxMemory{}
	if r.CPUShares != 0 {
		cpu.Shares = &r.CPUShares
	}
	if r.CPUQuota != 0 {
		cpu.Quota, cpu.Period = &r.CPUQuota, &r.CPUPeriod
	}
	if r.Memory != 0 {
		memory.Limit = &r.Memory
		if t.swapLimit {
			memory.Swap = &r.Memory // memory and swap together: no swap
		}
	}
	out := &specs.LinuxResources{CPU: cpu, Memory: memory}
	if r.PidsLimit != 0 {
		out.Pids = &specs.LinuxPids{Limit: &r.PidsLimit}
	}
	// Huge page sizes that the container did not request get the limit 0.
	limits := map[string]uint64{}
	for _, size := range t.hugeSizes {
		limits[size] = 0
	}
	for size, limit := range r.HugePages {
		if _, possible := limits[size]; possible || limit > 0 { // skip a limit of 0 that the kernel cannot enforce
			limits[size] = limit
		}
	}
	for _, size := range slices.Sorted(maps.Keys(limits)) {
		out.HugepageLimits = append(out.HugepageLimits, specs.LinuxHugepageLimit{Pagesize: size, Limit: limits[size]})
	}
	if t.unified {
		out.Unified = t.unifiedFiles(r)
	}
	return out
}

// unifiedFiles are the settings that only cgroup v2 has; nil for none.
func (t *cgroupTree) unifiedFiles(r engine.Resources) map[string]string {
	files := map[string]string{}
	if r.OOMGroup {
		files["memory.oom.group"] = "1"
	}
	if t.swapLimit {
		files["memory.swap.max"] = "0" // also without a limit of memory, as with a kubelet
	}
	if len(files) == 0 {
		return nil
	}
	return files
}

// specSecurity sets capabilities, masks, seccomp, AppArmor and SELinux.
func specSecurity(ctx context.Context, s *oci.Spec, in specInput) error {
	security := in.spec.Security
	if err := capabilities(s, security); err != nil {
		return err
	}
	if security.Privileged || security.UnmaskedProc {
		s.Linux.MaskedPaths, s.Linux.ReadonlyPaths = nil, nil
	}
	if security.SELinux != "" {
		if _, err := os.Stat("/sys/fs/selinux/enforce"); err == nil {
			user := security.SELinuxUser
			if user == "" {
				user = "system_u"
			}
			s.Process.SelinuxLabel = user + ":" + security.SELinux
		}
	}
	if err := appArmor(ctx, s, security); err != nil {
		return err
	}
	switch {
	case security.Privileged || security.Seccomp == "unconfined":
		return nil
	case security.Seccomp == "" || security.Seccomp == "runtime/default":
		s.Linux.Seccomp = seccomp.DefaultProfile(s)
		s.Linux.Seccomp.Architectures = seccompArchitectures(s.Linux.Seccomp.Architectures, in.files.MayRun32(in.spec.Command))
		return nil
	default:
		if err := seccomp.WithProfile(security.Seccomp)(ctx, nil, nil, s); err != nil {
			return fmt.Errorf("seccomp profile %s: %w", security.Seccomp, err)
		}
		return nil
	}
}

// seccompArchitectures drops the architectures for which the image has no binaries. libseccomp needs 10 ms for each, a third of a
// bare container's start. A binary of a dropped architecture is killed with SIGSYS, so it cannot bypass the filter.
func seccompArchitectures(all []specs.Arch, code32 bool) []specs.Arch {
	return slices.DeleteFunc(slices.Clone(all), func(a specs.Arch) bool {
		switch a {
		case specs.ArchX86, specs.ArchARM:
			return !code32
		case specs.ArchX32: // Linux distributions disable it
			return true
		}
		return false
	})
}

// capabilities adds to and drops from the default set. "ALL" comes first, so
// that dropping all and adding one leaves that one.
func capabilities(s *oci.Spec, security engine.Security) error {
	set := slices.Clone(s.Process.Capabilities.Bounding)
	switch {
	case security.Privileged, containsFold(security.AddCaps, "ALL"):
		// "All" means this process's capabilities: it cannot grant others.
		all, err := cap.Current()
		if err != nil {
			return err
		}
		set = all
	}
	if containsFold(security.DropCaps, "ALL") {
		set = nil
	}
	for _, name := range security.AddCaps {
		full := capabilityName(name)
		if full == "CAP_ALL" || slices.Contains(set, full) {
			continue
		}
		if !slices.Contains(cap.Known(), full) {
			return fmt.Errorf("unknown capability %q", name)
		}
		set = append(set, full)
	}
	for _, name := range security.DropCaps {
		full := capabilityName(name)
		set = slices.DeleteFunc(set, func(have string) bool { return have == full })
	}
	s.Process.Capabilities.Bounding = set
	s.Process.Capabilities.Permitted = slices.Clone(set)
	s.Process.Capabilities.Effective = slices.Clone(set)
	return nil
}

func capabilityName(name string) string {
	return "CAP_" + strings.TrimPrefix(strings.ToUpper(name), "CAP_")
}

func containsFold(list []string, name string) bool {
	return slices.ContainsFunc(list, func(have string) bool { return capabilityName(have) == capabilityName(name) })
}
