// Package config is a peer's startup configuration: its flags, and the machine that it runs on.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/detached"
	"shoal/internal/diskspace"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/setting"
	"shoal/runtime/pods"
)

// WireGuardPort is the UDP port of every peer's tunnel.
const WireGuardPort = 51820

// The defaults. The CIDRs apply to a cluster that is created without flags, and a cluster keeps its CIDRs forever.
const (
	DefaultDataDir     = pki.DefaultDataDir
	DefaultPort        = 7443
	DefaultClusterCIDR = "10.32.0.0/12"
	DefaultServiceCIDR = "10.96.0.0/16"
)

// Config configures one peer. The same fields serve a peer that creates a cluster, joins one or resumes. Which of these it does follows
// only from the data directory and Addresses.
type Config struct {
	// DataDir holds the peer's persistent state. Empty means DefaultDataDir.
	DataDir string
	// Addresses are host:port of any peers of the cluster to join; the port is optional. Without addresses, a peer with an empty data
	// directory creates a cluster.
	Addresses []string
	// NewCluster lets an empty data directory create a cluster although the host's former cluster still responds.
	NewCluster bool
	// ConfigFile is the file that the flags were read from, if any.
	ConfigFile string
	// Token is the join token `id.secret.pin`; needed only to join.
	Token string
	// Advertise is the IP address under which the other peers reach this one.
	// Empty means the address of the interface that holds the default route.
	Advertise string
	// PublicAddress is the IPv4 address of a 1:1 NAT in front of this host, or "none". Empty means the one that `peer setup` has saved.
	PublicAddress string
	// Name is the Kubernetes Node name: a DNS subdomain, unique in the
	// cluster. Empty means the host's name in lower case.
	Name string
	// ClusterCIDR and ServiceCIDR are the CIDRs of pods and Services: an IPv4 CIDR, followed by a comma and an IPv6 CIDR for dual-stack.
	// They are fixed when the cluster is created. Empty means the cluster's, or the default for a new cluster.
	ClusterCIDR string
	ServiceCIDR string
	// ClusterDomain is the DNS domain of Services and pods. It is fixed when the cluster is created. Empty means the cluster's, or cluster.local.
	ClusterDomain string
	// Voters is the number of voting replicas per shard, 3 or 5, if there are enough peers. It applies when the cluster is created, and is
	// a cluster setting afterwards (`peer set voters`). 0 means the default.
	Voters int
	// Containerd is the socket of a containerd already running on the host;
	// empty means the embedded one.
	Containerd string
	// Listen is the IP address to bind, empty for all of them.
	Listen string
	// Port is the peer's only TCP port, and the UDP port of gossip. 0 means DefaultPort.
	Port int
	// Zone is written to the node's topology.kubernetes.io/zone label.
	Zone string
	// Labels are additional labels of the Node object.
	Labels map[string]string
	// Taints are set when the Node is created, each as KEY[=VALUE]:EFFECT.
	Taints []string
	// ProviderID is the cloud provider's ID of this machine.
	ProviderID string
	// MaxPods is the node's capacity for pods; 0 means the default.
	MaxPods int64
	// PodMaxPids bounds the processes and threads of each pod; 0 and -1 mean no limit.
	PodMaxPids int64
	// SystemReserved is withheld from pods, by resource. EvictionHard replaces eviction thresholds, each as SIGNAL<VALUE.
	SystemReserved map[string]string
	EvictionHard   []string
	// CgroupParent is the parent of the pods' cgroups. Several peers on one machine need one each. Empty means "shoal".
	CgroupParent string
	// BehindNAT says that this host accepts no inbound connections. Other peers reach it through relays, to which it connects itself.
	BehindNAT bool
	// Witness makes this peer join as a witness, which only votes and holds shard replicas. A resuming peer keeps its role.
	Witness bool
	// ReadLeases lets this peer serve linearizable reads of the shards that it leads without a quorum round trip.
	ReadLeases bool
	// Profiling serves profiles of the process through the API.
	Profiling bool
	// HistoryBytes and HistoryAge bound the superseded versions that each shard
	// keeps on this peer. 0 means the store's defaults.
	HistoryBytes int64
	HistoryAge   time.Duration
	// Images are the thresholds at which unused images are removed. The zero value means the defaults for the disk.
	Images diskspace.ImageThresholds
	// Registries configure access to image registries: directories in the format of containerd or Docker, and k3s's registries.yaml files.
	Registries []string
	// ProviderConfig is the configuration of the kubelet credential providers, if any, and ProviderDir the directory of their binaries.
	ProviderConfig string
	ProviderDir    string
	// Shutdown is how long pods may take to terminate when the host shuts down. The zero value leaves them to the init system.
	Shutdown pods.Shutdown
	// CRISocket is the socket on which crictl and node agents can inspect the containers. Empty disables it.
	CRISocket string
	// KubeletDir is where storage drivers and device plugins look for a kubelet. CNIConfDir and CNIBinDir are where CNI plugins install
	// themselves. Empty means the conventional paths, if DataDir is the default.
	KubeletDir, CNIConfDir, CNIBinDir string
	// Folder holds the auto-deploy directories manifests, charts and images. Empty means the data directory.
	Folder string
	// StaticPods is a directory of static pod manifests. Empty means none.
	StaticPods string
	// Version is the version of this binary, as `peer version` prints it.
	Version string
	// ReplaceProgram starts the process that replaces this binary with the one staged beside it, and returns. It may be nil.
	ReplaceProgram func(dataDir string) error
	// Output receives the messages for the user, such as the command that adds the next host. Nil means standard output.
	Output io.Writer
	// Machine is the environment in which the peer runs. The zero value is this host.
	Machine Machine
	// Manual has the pages that the web UI links to.
	Manual fs.FS
	// Logger takes the peer's log; nil means slog.Default().
	Logger *slog.Logger

	// nameFromHost is set if Name was not given. A resuming peer then keeps the name that it joined with, even if the hostname has changed.
	nameFromHost bool
}

// DefaultCgroupParent is used if Config.CgroupParent is empty.
const DefaultCgroupParent = "shoal"

// Detached is the cgroup of the processes that outlive the peer.
func (c Config) Detached() detached.Cgroup {
	return detached.Below(cmp.Or(c.CgroupParent, DefaultCgroupParent))
}

// Dir is the data directory.
func (c Config) Dir() datadir.Dir { return datadir.Dir(c.DataDir) }

// ClusterFile returns the path of the file that names the peer's cluster when the data directory is missing. The file is beside the configuration
// file, which is unlikely to share the data's disk, or else beside the data directory. A simulated machine has none.
func (c Config) ClusterFile() string {
	if c.Machine.Simulated() {
		return ""
	}
	beside := c.DataDir
	if info, err := os.Stat(c.ConfigFile); err == nil && info.Mode().IsRegular() {
		beside, _ = filepath.Abs(c.ConfigFile) // Stat has found the working directory
	}
	return beside + ".cluster"
}

// AuditLog returns the path of the audit log. A simulated machine has none, because log rotation never stops its goroutine.
func (c Config) AuditLog() string {
	if c.Machine.Simulated() {
		return ""
	}
	return c.Dir().AuditLog()
}

// NameGiven reports whether the user has chosen the name.
func (c Config) NameGiven() bool { return c.Name != "" && !c.nameFromHost }

// WithDefaults returns the configuration with every empty field that has a
// fixed default filled in. The name comes from the host.
func (c Config) WithDefaults() (Config, error) {
	if c.DataDir == "" {
		c.DataDir = DefaultDataDir
	}
	abs, err := filepath.Abs(c.DataDir)
	if err != nil {
		return c, fmt.Errorf("data directory %s: %w", c.DataDir, err)
	}
	c.DataDir = abs
	if c.Folder != "" {
		if c.Folder, err = filepath.Abs(c.Folder); err != nil {
			return c, fmt.Errorf("--auto-deploy-dir %s: %w", c.Folder, err)
		}
	}
	registries := make([]string, len(c.Registries))
	for i, dir := range c.Registries {
		if registries[i], err = filepath.Abs(dir); err != nil {
			return c, fmt.Errorf("--registries %s: %w", dir, err)
		}
	}
	c.Registries = registries
	if c.StaticPods != "" {
		if c.StaticPods, err = filepath.Abs(c.StaticPods); err != nil {
			return c, fmt.Errorf("--static-pods %s: %w", c.StaticPods, err)
		}
	}
	if err := c.place(); err != nil {
		return c, err
	}
	if c.ClusterDomain != "." {
		c.ClusterDomain = strings.ToLower(strings.TrimSuffix(c.ClusterDomain, "."))
	}
	if c.Port == 0 {
		c.Port = DefaultPort
	}
	if c.CgroupParent == "" {
		c.CgroupParent = DefaultCgroupParent
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Output == nil {
		c.Output = os.Stdout
	}
	if c.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return c, fmt.Errorf("the host has no name, give one with --name: %w", err)
		}
		c.Name, c.nameFromHost = strings.ToLower(host), true
	}
	addresses := make([]string, len(c.Addresses))
	for i, address := range c.Addresses {
		addresses[i] = WithPort(address)
	}
	c.Addresses = addresses
	return c, nil
}

// WithPort adds the default port to an address that has none.
func WithPort(address string) string {
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	return net.JoinHostPort(strings.Trim(address, "[]"), strconv.Itoa(DefaultPort))
}

// ValidateFlags runs all checks that do not depend on the host. Call it on the result of WithDefaults.
func (c Config) ValidateFlags() error {
	if len(c.Name) > 63 || len(validation.IsDNS1123Subdomain(c.Name)) > 0 {
		return fmt.Errorf("name %q is not a DNS name of at most 63 characters (a-z, 0-9, '-' and '.'): give another with --name", c.Name)
	}
	if c.Port < 1 || c.Port > 65535 {
		return fmt.Errorf("port %d is not between 1 and 65535: correct --listen", c.Port)
	}
	if c.Listen != "" {
		if _, err := netip.ParseAddr(c.Listen); err != nil {
			return fmt.Errorf("--listen %q is not PORT or IP:PORT", c.Listen)
		}
	}
	if c.Advertise != "" {
		if err := checkAdvertise(c.Advertise); err != nil {
			return err
		}
	}
	for _, address := range c.Addresses {
		if err := CheckAddress(address); err != nil {
			return err
		}
	}
	if problems := validation.IsValidLabelValue(c.Zone); len(problems) > 0 {
		return fmt.Errorf("--zone %q is not a label value: %s", c.Zone, problems[0])
	}
	if err := errors.Join(c.checkDomain(), c.checkNode(), c.checkPublic()); err != nil {
		return err
	}
	if c.Voters != 0 && !setting.ValidVoters(c.Voters) {
		return fmt.Errorf("--voters must be 3 or 5, not %d", c.Voters)
	}
	if c.Containerd != "" && !filepath.IsAbs(strings.TrimPrefix(c.Containerd, "unix://")) {
		return fmt.Errorf("--containerd %q is not the absolute path of a socket", c.Containerd)
	}
	if err := c.Images.Validate(); err != nil {
		return err
	}
	return c.checkRanges()
}

func checkAdvertise(advertise string) error {
	ip, err := netip.ParseAddr(advertise)
	if err != nil {
		return fmt.Errorf("--advertise %q is not an IP address", advertise)
	}
	if ip.IsUnspecified() || ip.IsMulticast() {
		return fmt.Errorf("--advertise %s is not an address that other peers can reach: use one of this host's addresses", advertise)
	}
	return nil
}

// CheckAddress returns an error unless address is HOST:PORT.
func CheckAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return fmt.Errorf("address %q is not HOST or HOST:PORT", address)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return fmt.Errorf("address %q has no port between 1 and 65535", address)
	}
	return nil
}

func (c Config) checkRanges() error {
	cluster, service, err := c.Ranges()
	if err != nil {
		return err
	}
	if cluster.Bits() > records.NodePrefixBits {
		return fmt.Errorf("--cluster-cidr %s is too small: each node takes a /%d out of it", cluster, records.NodePrefixBits)
	}
	if service.Bits() > 28 || service.Bits() < 12 {
		return fmt.Errorf("--service-cidr %s must be between a /12 and a /28", service)
	}
	if _, err := c.SecondRanges(); err != nil {
		return err
	}
	if cluster.Overlaps(service) {
		return fmt.Errorf("--cluster-cidr %s and --service-cidr %s overlap: choose two separate ranges", cluster, service)
	}
	if ip, err := netip.ParseAddr(c.Advertise); err == nil && (cluster.Contains(ip) || service.Contains(ip)) {
		return fmt.Errorf("this host's address %s lies inside --cluster-cidr %s or --service-cidr %s: choose ranges that your network does not use",
			ip, cluster, service)
	}
	return nil
}

// Ranges returns the IPv4 pod and Service CIDRs for a new cluster.
func (c Config) Ranges() (cluster, service netip.Prefix, err error) {
	if cluster, err = parseRange("--cluster-cidr", c.ClusterCIDR, DefaultClusterCIDR); err != nil {
		return cluster, service, err
	}
	service, err = parseRange("--service-cidr", c.ServiceCIDR, DefaultServiceCIDR)
	return cluster, service, err
}

// SecondRanges returns the IPv6 CIDRs. It returns none if neither flag has one, and an error if only one has.
func (c Config) SecondRanges() (records.Second, error) {
	_, pods, some := strings.Cut(c.ClusterCIDR, ",")
	_, services, others := strings.Cut(c.ServiceCIDR, ",")
	if !some && !others {
		return records.Second{}, nil
	}
	if some != others {
		return records.Second{}, errors.New("pods and Services have the same IP versions: give --cluster-cidr and --service-cidr a range of IPv6 each, or neither")
	}
	second, err := records.ParseSecond(pods + "," + services)
	if err != nil {
		return second, fmt.Errorf("--cluster-cidr and --service-cidr: %w", err)
	}
	return second, nil
}

func parseRange(flag, text, fallback string) (netip.Prefix, error) {
	text, _, _ = strings.Cut(text, ",")
	if text == "" {
		text = fallback
	}
	prefix, err := netip.ParsePrefix(text)
	if err != nil || !prefix.Addr().Is4() {
		return netip.Prefix{}, fmt.Errorf("%s %q is not an IPv4 range such as %s", flag, text, fallback)
	}
	if prefix.Masked() != prefix {
		return netip.Prefix{}, fmt.Errorf("%s %s has bits set beyond its prefix length: write %s", flag, prefix, prefix.Masked())
	}
	return prefix, nil
}
