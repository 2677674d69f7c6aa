package pods

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/runtime/capacity"
	"shoal/runtime/engine"
	"shoal/runtime/logarchive"
	"shoal/runtime/plan"
)

// DNS holds the settings for the pods' resolv.conf, hosts and hostname files.
type DNS struct {
	Nameservers []string     // default 169.254.20.10
	Domain      string       // default cluster.local
	HostFile    string       // the node's resolv.conf, for dnsPolicy Default; default /etc/resolv.conf
	UplinkFile  string       // read instead when HostFile names only loopback addresses; default systemd-resolved's
	Hostname    string       // the node's hostname, which hostNetwork pods share; default os.Hostname
	NodeIPs     []netip.Addr // the node's addresses, for annotations.HostGateway
}

// Reports are the agent's writes to the cluster. Status and Deleted may block and fail; the agent retries with back-off.
type Reports struct {
	// Status writes a changed status. It must write MergeStatus(stored, status), so that the conditions of other writers survive. An
	// error for which apierrors.IsNotFound holds means that the pod is gone, and the agent stops it.
	Status func(ctx context.Context, pod *corev1.Pod, status corev1.PodStatus) error
	// Deleted is called once a terminating pod is fully removed from the node, and must delete the object with grace period 0. pod
	// carries its final status, which outlasts the deletion only if the pod has finalizers; in that case Status was called with it
	// before. NotFound counts as success.
	Deleted func(ctx context.Context, pod *corev1.Pod) error
	// Event records an event of type corev1.EventTypeNormal or EventTypeWarning. fieldPath is "spec.containers{web}" or "".
	// It must not block.
	Event func(pod *corev1.Pod, fieldPath, eventType, reason, message string)
}

// Config of an Agent.
type Config struct {
	Engine  engine.Engine
	Network engine.Network
	Volumes engine.Volumes
	Devices engine.Devices
	Objects engine.Objects
	Reports Reports
	// Images pulls the pods' images. The default uses only the pods' own pull secrets.
	Images   *Images
	DNS      DNS
	NodeName string
	HostIPs  []netip.Addr // of the node, primary first
	DataDir  string       // the agent's own directory: checkpoints, hosts files
	LogDir   string       // the pods' logs, in directories NAMESPACE_NAME_UID; default DataDir/logs
	LinkDir  string       // one symbolic link per container log, for log collectors; default none
	// Archive receives the logs that would otherwise be deleted; optional. NamespaceUID returns "" if the UID is unknown.
	Archive      *logarchive.Archive
	NamespaceUID func(ctx context.Context, name string) string
	// Ledger decides the admission and the resizes of pods. If it is nil, every bound pod is admitted.
	Ledger *capacity.Ledger
	// Node reads this node's object, to check its labels and taints for a pod that was bound without the scheduler; optional.
	Node func(ctx context.Context) (*corev1.Node, error)
	// Allocatable gives the node's allocatable resources: the default of resourceFieldRef limits, and oom_score_adj.
	Allocatable func() corev1.ResourceList
	// Frozen reports whether a pod is frozen for a volume, which excuses failed liveness and startup probes; optional.
	Frozen func(types.UID) bool
	// Paused returns why a pod's processes are stopped for disk space, or "". Call [Agent.Look] when that changes; optional.
	Paused func(types.UID) string
	// ServedElsewhere reports whether a Service has a ready endpoint on another node; optional.
	ServedElsewhere func(service types.NamespacedName) bool
	// ListensElsewhere asks other nodes whether a replica of a Compose service listens on a TCP port there; optional.
	ListensElsewhere func(ctx context.Context, service types.NamespacedName) bool
	// LeaseDriver is the CSI driver whose volumes freeze their pods on this node when a lease expires; "" if there is none.
	LeaseDriver string
	// Exempt records for the watchdog whether a singleton pod keeps running without the node's lease; optional.
	Exempt func(podUID string, exempt bool) error
	// Freezer freezes fenced pods; nil stops them instead.
	Freezer engine.Freezer
	// Alone reports whether this host is the whole cluster, which exempts all pods, and whether that is known yet. Call Look when the answer
	// changes. Default: not alone.
	Alone func() (alone, known bool)
	// SeccompDir holds Localhost seccomp profiles; default DataDir/seccomp. Missing profiles are looked up in the kubelet's
	// directory.
	SeccompDir string
	// StartConcurrency limits how many sandboxes and containers are created at once; default 8.
	StartConcurrency int
	// Ulimits reads the resource limits that containers can get, by name; nil for an Engine without processes.
	Ulimits func() (map[string]plan.UlimitRange, error)
	// Listeners reads the listening TCP sockets in the network namespace of a process; optional.
	Listeners func(pid int) ([]netip.AddrPort, error)
	// Serves reports whether the container of a process listens on a port that other pods can reach; nil for an Engine without processes.
	Serves func(pid int, hostNetwork bool) bool
	// Dial reaches pods for probes and HTTP hooks; default a net.Dialer. Tests and simulation inject theirs.
	Dial   DialFunc
	Logger *slog.Logger // nil = slog.Default()
}

// complete checks the configuration and fills in defaults.
func (cfg Config) complete() (Config, error) {
	switch {
	case cfg.Engine == nil || cfg.Network == nil || cfg.Volumes == nil:
		return cfg, errors.New("pods: Engine, Network and Volumes are needed")
	case cfg.NodeName == "" || cfg.DataDir == "":
		return cfg, errors.New("pods: NodeName and DataDir are needed")
	case cfg.Reports.Status == nil || cfg.Reports.Deleted == nil:
		return cfg, errors.New("pods: Reports.Status and Reports.Deleted are needed")
	}
	if cfg.Reports.Event == nil {
		cfg.Reports.Event = func(*corev1.Pod, string, string, string, string) {}
	}
	if cfg.Allocatable == nil {
		cfg.Allocatable = func() corev1.ResourceList { return nil }
	}
	if cfg.ServedElsewhere == nil {
		cfg.ServedElsewhere = func(types.NamespacedName) bool { return false }
	}
	if cfg.ListensElsewhere == nil {
		cfg.ListensElsewhere = func(context.Context, types.NamespacedName) bool { return false }
	}
	if cfg.Frozen == nil {
		cfg.Frozen = func(types.UID) bool { return false }
	}
	if cfg.Paused == nil {
		cfg.Paused = func(types.UID) string { return "" }
	}
	if cfg.Exempt == nil {
		cfg.Exempt = func(string, bool) error { return nil }
	}
	if cfg.Alone == nil {
		cfg.Alone = func() (bool, bool) { return false, true }
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.Images == nil {
		cfg.Images = NewImages(ImagesConfig{
			Engine: cfg.Engine, Objects: cfg.Objects, Event: cfg.Reports.Event, DataDir: cfg.DataDir, Logger: cfg.Logger,
		})
	}
	if len(cfg.DNS.Nameservers) == 0 {
		cfg.DNS.Nameservers = []string{"169.254.20.10"}
	}
	cfg.DNS.Domain = orText(cfg.DNS.Domain, "cluster.local")
	cfg.DNS.HostFile = orText(cfg.DNS.HostFile, "/etc/resolv.conf")
	cfg.DNS.UplinkFile = orText(cfg.DNS.UplinkFile, "/run/systemd/resolve/resolv.conf")
	if cfg.DNS.Hostname == "" {
		cfg.DNS.Hostname, _ = os.Hostname() // stays empty on error
	}
	cfg.SeccompDir = orText(cfg.SeccompDir, filepath.Join(cfg.DataDir, "seccomp"))
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	return cfg, nil
}

func orText(v, d string) string {
	if v == "" {
		return d
	}
	return v
}

func orCount(v, d int) int {
	if v <= 0 {
		return d
	}
	return v
}

// DialFunc connects like net.Dialer.DialContext.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)
