package node

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/mesh/dns"
	"shoal/mesh/podnet"
	"shoal/mesh/policy"
	"shoal/mesh/tunnel"
	"shoal/mesh/vip"
	"shoal/peer/health/probes"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/embedded"
	"shoal/runtime/engine"
	"shoal/runtime/pods"
	"shoal/runtime/volumes"
)

// Platform is the kernel and the container runtime below a node. The zero value is the real host. A simulation sets every field, and keeps
// the values across restarts of a machine's peer, as a kernel keeps its state.
type Platform struct {
	Runtime Runtime
	Links   podnet.Links
	Device  tunnel.Device
	Ruleset vip.Ruleset
	// Policies enforces network policies.
	Policies policy.Ruleset
	Volumes  Volumes
	// DialPod reaches pods for probes.
	DialPod pods.DialFunc
	// Probed is what the health probes measure.
	Probed probes.Host
	// Proc replaces /proc, from which the node reads memory and process statistics; "" is the host's.
	Proc string
}

// Simulated reports whether the platform is a simulation instead of the real host.
func (p Platform) Simulated() bool { return p.Runtime != nil }

// Runtime is the container runtime of a machine, and its watchdog, which fences singleton pods when the peer stops renewing its lease.
type Runtime interface {
	engine.Engine
	engine.Freezer
	// Usage is the cheap part of Stats: CPU time, working sets and disk I/O.
	Usage(ctx context.Context) ([]engine.PodStats, error)
	// Renewed tells the watchdog that the lease was renewed by a request sent at the given time. Restarting tells the watchdog that the
	// peer is stopping, and that the cluster waits for it until the given time.
	Renewed(at time.Time) error
	Restarting(until time.Time) error
	// Exempt says whether a singleton pod keeps running without the lease.
	Exempt(podUID string, exempt bool) error
	// Close disconnects from the runtime, and containers keep running. If gone is set, the peer has left permanently and the runtime stops too.
	Close(gone bool) error
}

// Volumes sets up the volumes of pods and measures their usage.
type Volumes interface {
	engine.Volumes
	Usage(pod *corev1.Pod) map[string]engine.FSUsage
}

// hostRuntime is containerd, with its daemon if it is the embedded one.
type hostRuntime struct {
	*containerd.Engine
	daemon *containerd.Daemon // nil with a system containerd
}

// Close implements Runtime.
func (r hostRuntime) Close(gone bool) error {
	err := r.Engine.Close()
	if r.daemon != nil && err == nil {
		err = r.daemon.Close(gone)
	}
	return err
}

// openRuntime starts or adopts containerd, which gets layers from neighbours.
func (c Config) openRuntime(ctx context.Context, neighbours func(ctx context.Context, digest string) (io.ReadCloser, error)) (Runtime, error) {
	if c.Platform.Runtime != nil {
		return c.Platform.Runtime, nil
	}
	dir := filepath.Join(c.DataDir, "bin")
	shim, err := embedded.Find(embedded.Shim, dir)
	if err != nil {
		return nil, err
	}
	runtime, err := embedded.Find(embedded.Runtime, dir)
	if err != nil {
		return nil, err
	}
	config := containerd.Config{
		Socket: c.Containerd, SystemShim: c.Containerd != "", StateDir: containerd.StateDir(c.DataDir), Shim: shim, Runtime: runtime,
		CgroupRoot: c.cgroupRoot(), Lease: true, Registries: c.Registries, Neighbours: neighbours, Mounts: c.Mounts,
		PodPids: max(c.PodMaxPids, 0), Logger: c.Log,
	}
	var host hostRuntime
	if c.Containerd == "" {
		program, err := embedded.Find(embedded.Containerd, dir)
		if err != nil {
			return nil, err
		}
		host.daemon, err = containerd.StartDaemon(ctx, containerd.DaemonConfig{
			Program: program, Root: datadir.Dir(c.DataDir).Containerd(), StateDir: config.StateDir, CgroupRoot: config.CgroupRoot,
			DataDir: c.DataDir, KubeletDir: c.KubeletDir, Logger: c.Log,
		})
		if err != nil {
			return nil, err
		}
		config.Socket = host.daemon.Socket()
	}
	if host.Engine, err = containerd.Open(ctx, config); err != nil {
		if host.daemon != nil {
			return nil, errors.Join(err, host.daemon.Close(false))
		}
		return nil, err
	}
	return host, nil
}

// cgroupRoot is the cgroup above all pods.
func (c Config) cgroupRoot() string { return "/" + c.CgroupParent + "/pods" }

// podLogs returns the standard directories in which log collectors expect pod logs and their symlinks. Only one peer per host can use them:
// the peer with the default data directory. Any other peer gets empty strings, and keeps the logs in its data directory.
func (c Config) podLogs() (logs, links string) {
	if c.Platform.Simulated() || c.DataDir != pki.DefaultDataDir {
		return "", ""
	}
	return "/var/log/pods", "/var/log/containers"
}

// tunnelPrefix is followed by the peer's ID in the interface name. The name must be unique on the machine, because the control sockets of
// userspace tunnels share one directory across network namespaces.
const tunnelPrefix = "shl"

// openTunnel opens the WireGuard device.
func (c Config) openTunnel(ctx context.Context) (*tunnel.Tunnel, error) {
	if c.Platform.Device != nil {
		return tunnel.New(c.Platform.Device, c.Log), nil
	}
	return tunnel.Open(ctx, tunnel.Config{
		Interface: tunnelPrefix + c.Self.ID[:12], MTU: c.MTU, StandIn: c.SocketHolder, Newcomer: c.Newcomer, Logger: c.Log,
	})
}

// openNames opens the DNS server. On a simulated machine the server has records but no sockets.
func (c Config) openNames(ctx context.Context) (*dns.Server, error) {
	if c.Platform.Simulated() {
		return dns.New(dns.Config{Domain: c.Self.Cluster().Domain(), Logger: c.Log}), nil
	}
	names, err := dns.Open(ctx, dns.Config{
		Domain: c.Self.Cluster().Domain(), File: datadir.Dir(c.DataDir).Names(), Sockets: c.SocketHolder.Sockets,
		Ends: func() { c.SocketHolder.AnswersNames(false) }, Logger: c.Log,
	})
	if err == nil {
		c.SocketHolder.AnswersNames(true)
	}
	return names, err
}

func (c Config) openVolumes(config volumes.Config) (Volumes, error) {
	if c.Platform.Volumes != nil {
		return c.Platform.Volumes, nil
	}
	return volumes.New(config)
}
