package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"k8s.io/utils/ptr"

	"shoal/cli/client/stdio"
	"shoal/internal/diskspace"
	"shoal/internal/textfile"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
)

const (
	defaultRegistries = "/etc/containerd/certs.d:/etc/docker/certs.d:/etc/shoal/registries.yaml:/etc/rancher/k3s/registries.yaml"
	registriesHelp    = "Registry configuration (mirrors, CAs, credentials): directories with containerd's HOST/hosts.toml, and registries.yaml " +
		"files of k3s."
)

// Join is `peer join`: the flags of a peer. An empty flag takes the peer's default, or the value stored in the data directory.
type Join struct {
	Addresses []string `arg:"" optional:"" name:"address" help:"HOST[:PORT] of any peers of the cluster to join. Omit to create a cluster or to resume. For an existing peer: the current addresses of the other peers."`

	Token          string            `help:"Join token, from 'peer token create' on any peer." env:"SHOAL_TOKEN" placeholder:"ID.SECRET.PIN"`
	TokenFile      tokenFile         `help:"File with the join token. Safer than --token, which other users of the host can see in the process list." env:"SHOAL_TOKEN_FILE" placeholder:"FILE"`
	Peer           []string          `help:"The same as an address argument; for the configuration file." placeholder:"HOST[:PORT]"`
	Name           string            `help:"Name of this node, unique in the cluster. Default: the hostname."`
	Advertise      string            `help:"IP that other peers dial. Default: the last one, or else the default route's source." placeholder:"IP"`
	PublicAddress  string            `help:"IPv4 address of a 1:1 NAT in front of this host, or none. Default: peer setup's." placeholder:"IP"`
	Listen         listenAddress     `help:"Port, or IP:PORT, to bind (TCP and UDP)." default:"7443" placeholder:"PORT"`
	ClusterCIDR    string            `name:"cluster-cidr" help:"Pod CIDR; add an IPv6 CIDR after a comma for dual-stack. Set when the cluster is created. Default: 10.32.0.0/12." placeholder:"CIDR"`
	ServiceCIDR    string            `name:"service-cidr" help:"Service CIDR; add an IPv6 CIDR after a comma for dual-stack. Set when the cluster is created. Default: 10.96.0.0/16." placeholder:"CIDR"`
	ClusterDomain  string            `help:"DNS domain of Services. Set when the cluster is created. Default: cluster.local." placeholder:"NAME"`
	Voters         int               `help:"Voting replicas per shard of a new cluster: 3 or 5. Default: 3; 5 from five nodes on." placeholder:"N"`
	NewCluster     bool              `help:"With an empty data directory, create a cluster even if this host's former cluster still runs."`
	BehindNAT      bool              `name:"behind-nat" help:"This host accepts no inbound connections (NAT or firewall). Other peers reach it through the peers that it connects to."`
	Witness        bool              `help:"Join only to vote: a witness on a small machine lets a two-host cluster tolerate one failure. It runs no pods and serves no API."`
	Containerd     string            `help:"Socket of an existing containerd to use instead of the embedded one." placeholder:"SOCKET"`
	Zone           string            `help:"Zone of this node (topology.kubernetes.io/zone)."`
	Label          map[string]string `help:"Additional labels of this node." placeholder:"KEY=VALUE" mapsep:","`
	Taint          []string          `help:"Taints that this node has when it registers." placeholder:"KEY[=VALUE]:EFFECT"`
	ProviderID     string            `name:"provider-id" help:"The node's spec.providerID, for a cloud provider or an autoscaler." placeholder:"ID"`
	MaxPods        int64             `help:"Maximum number of pods on this node, at most 253. Default: 110." placeholder:"N"`
	PodMaxPids     int64             `name:"pod-max-pids" help:"Maximum number of processes and threads per pod. Default: no limit." placeholder:"N"`
	SystemReserved map[string]string `help:"Resources kept from pods, for the peer and the system: cpu, memory and ephemeral-storage. Default: an eighth of the memory, between 100Mi and 256Mi." placeholder:"RESOURCE=QUANTITY" mapsep:","`
	EvictionHard   []string          `help:"Thresholds of node pressure, as for the kubelet. Signals that are not given keep their defaults: memory.available<100Mi, nodefs.available<10%, nodefs.inodesFree<5%, imagefs.available<15%, pid.available<5%." placeholder:"SIGNAL<VALUE"`
	CgroupParent   string            `help:"Parent cgroup of the pods' cgroups. Default: shoal." placeholder:"CGROUP"`
	HistoryBytes   byteSize          `name:"watch-history-bytes" help:"Size of the old object versions that each shard keeps for watches and paginated lists." default:"32MiB" placeholder:"SIZE"`
	HistoryAge     time.Duration     `name:"watch-history-age" help:"Maximum age of the old object versions that each shard keeps." default:"10m" placeholder:"DURATION"`
	ReadLeases     bool              `help:"Read at a leader without a quorum round trip. Reads can be stale after a VM was paused." negatable:""`
	Profiling      bool              `help:"Serve pprof profiles at /debug/pprof of the API, subject to RBAC."`
	ImageGCHigh    *int              `name:"image-gc-high-threshold" help:"${image_gc_high_help}" placeholder:"PERCENT"`
	ImageGCLow     *int              `name:"image-gc-low-threshold" help:"${image_gc_low_help}" placeholder:"PERCENT"`
	Registries     []string          `help:"${registries_help}" default:"${registries}" sep:":" placeholder:"PATH[:PATH]"`
	ProviderConfig string            `name:"image-credential-provider-config" help:"CredentialProviderConfig file or directory, for kubelet image credential provider plugins." placeholder:"FILE"`
	ProviderDir    string            `name:"image-credential-provider-bin-dir" help:"Directory with the credential provider binaries." placeholder:"DIR"`
	CRISocket      string            `name:"cri-socket" help:"Path of a CRI socket where crictl and node agents can see pods, containers and images. Default: none." placeholder:"SOCKET"`
	KubeletDir     string            `help:"The kubelet directory that CSI drivers and device plugins use. Default: /var/lib/kubelet, or node/kubelet in a custom data directory." placeholder:"DIR"`
	CNIConfDir     string            `name:"cni-conf-dir" help:"CNI configuration directory, for chained plugins. Default: /etc/cni/net.d." placeholder:"DIR"`
	CNIBinDir      string            `name:"cni-bin-dir" help:"Directory with CNI plugin binaries. Default: /opt/cni/bin." placeholder:"DIR"`
	Folder         string            `name:"auto-deploy-dir" placeholder:"DIR" help:"Directory with manifests/, charts/ and images/, which are applied at the start and when they change. Default: the data directory."`
	StaticPods     string            `help:"Directory with manifests of static pods, which this host runs without the API." placeholder:"DIR"`
	Shutdown       time.Duration     `name:"shutdown-grace-period" help:"Total time for pods to terminate when this host shuts down; 0 disables graceful node shutdown." default:"30s" placeholder:"DURATION"`
	Critical       time.Duration     `name:"shutdown-grace-period-critical-pods" help:"The part of that time reserved for critical pods, which terminate last." default:"10s" placeholder:"DURATION"`
	LogLevel       string            `help:"Log level: debug, info, warn or error." enum:"debug,info,warn,error" default:"info"`
	Config         configFile        `help:"YAML or TOML configuration file whose keys are flag names." placeholder:"FILE"`

	// DataDir and Version are not flags of this command: Run sets them.
	DataDir string `kong:"-"`
	Version string `kong:"-"`
}

// tokenFile names a file with a join token.
type tokenFile string

// maxToken bounds the size of a token file. It leaves ample space for a token and surrounding whitespace.
const maxToken = 4 << 10

// read returns the token. The caller tolerates a missing file once the host has joined, because a peer no longer needs a token.
func (f tokenFile) read() (string, error) {
	file, err := os.Open(string(f))
	if err != nil {
		return "", fmt.Errorf("--token-file: %w", err)
	}
	defer file.Close()
	text, err := textfile.ReadAll(file, maxToken)
	if errors.Is(err, textfile.ErrTooLarge) {
		return "", fmt.Errorf("--token-file %s contains more than a token: it must contain the output of `peer token create --quiet`", f)
	}
	if err != nil {
		return "", fmt.Errorf("--token-file %s: %w", f, err)
	}
	if text = strings.TrimSpace(text); text == "" {
		return "", fmt.Errorf("--token-file %s is empty: it must contain the output of `peer token create --quiet`", f)
	}
	return text, nil
}

// listenAddress is PORT or IP:PORT.
type listenAddress struct {
	IP   string
	Port int
}

// UnmarshalText reads PORT, :PORT or IP:PORT.
func (a *listenAddress) UnmarshalText(text []byte) error {
	port := string(text)
	if ip, rest, err := net.SplitHostPort(port); err == nil {
		a.IP, port = ip, rest
	}
	number, err := strconv.Atoi(port)
	if err != nil || number < 1 || number > 65535 || a.IP != "" && net.ParseIP(a.IP) == nil {
		return fmt.Errorf("%q is not PORT or IP:PORT", text)
	}
	a.Port = number
	return nil
}

// byteSize is a number of bytes: 1048576, 1024KiB, 1MiB, 1GiB.
type byteSize int64

// UnmarshalText reads a number with or without a unit.
func (b *byteSize) UnmarshalText(text []byte) error {
	number, shift := strings.TrimSpace(string(text)), 0
	for i, unit := range []string{"KiB", "MiB", "GiB"} {
		if rest, found := strings.CutSuffix(number, unit); found {
			number, shift = strings.TrimSpace(rest), 10*(i+1)
			break
		}
	}
	size, err := strconv.ParseInt(number, 10, 64)
	if err != nil || size < 0 || size > math.MaxInt64>>shift {
		return fmt.Errorf("%q is not a size: use a number of bytes, or KiB, MiB or GiB", text)
	}
	*b = byteSize(size << shift)
	return nil
}

// The lower limits of a shard's watch history: enough bytes for a few large objects, and enough time for a watcher to reconnect.
const (
	minHistoryBytes = 4 << 20
	minHistoryAge   = time.Minute
)

// The help of the flags for image garbage collection.
const (
	imageGCHighHelp = "Disk usage, in percent, above which any unused images are removed; 100 removes them only under disk pressure. " +
		"Default: cached images are removed before writes would be refused, or 85 if the low threshold is set."
	imageGCLowHelp = "Disk usage, in percent, at which image garbage collection stops. Default: 80 if the high threshold is set."
)

// ImageThresholds is zero unless one of the two flags is set. The other then has the kubelet's default.
func (j *Join) ImageThresholds() diskspace.ImageThresholds {
	if j.ImageGCHigh == nil && j.ImageGCLow == nil {
		return diskspace.ImageThresholds{}
	}
	return diskspace.ImageThresholds{High: ptr.Deref(j.ImageGCHigh, 85), Low: ptr.Deref(j.ImageGCLow, 80)}
}

// Validate rejects flag values that would otherwise cause problems only later.
func (j *Join) Validate() error {
	if j.HistoryBytes < minHistoryBytes {
		return fmt.Errorf("--watch-history-bytes %d is too small: at least 4MiB", j.HistoryBytes)
	}
	if j.HistoryAge < minHistoryAge {
		return fmt.Errorf("--watch-history-age %v is too short: at least %v", j.HistoryAge, minHistoryAge)
	}
	if t := j.ImageThresholds(); t.Validate() != nil || t.High == 0 && j.ImageGCHigh != nil {
		return fmt.Errorf("--image-gc-low-threshold %d and --image-gc-high-threshold %d must be percentages, with the low threshold below the high "+
			"one", t.Low, t.High)
	}
	if j.Critical < 0 || j.Shutdown < j.Critical && j.Shutdown != 0 {
		return fmt.Errorf("--shutdown-grace-period-critical-pods %v must be between 0 and --shutdown-grace-period %v", j.Critical, j.Shutdown)
	}
	return nil
}

// Run runs the peer. If a peer is already running, and addresses but no token are given, Run passes the addresses to that peer instead.
func (j *Join) Run(ctx context.Context, root *grammar, parts Parts, std stdio.Streams) error {
	if parts.Join == nil {
		return errors.New("this binary was built without the peer daemon")
	}
	flags := *j
	flags.DataDir = root.DataDir
	flags.Version = Version()
	flags.Addresses = append(flags.Addresses, flags.Peer...)
	if flags.TokenFile != "" && flags.Token == "" {
		var err error
		flags.Token, err = flags.TokenFile.read()
		if err != nil && (!errors.Is(err, fs.ErrNotExist) || !isPeer(flags.DataDir)) {
			return err
		}
	}
	err := parts.Join(ctx, flags)
	if errors.Is(err, adminapi.ErrRunning) && len(flags.Addresses) > 0 && flags.Token == "" {
		// The peer is running, for example under systemd, and cannot find the other peers. Give it their current addresses.
		if err := root.local().Hint(ctx, flags.Addresses); err != nil {
			return err
		}
		fmt.Fprintln(std.Out, "the peer running on this host has reconnected to the cluster at those addresses")
		return nil
	}
	return err
}

// isPeer reports whether the data directory holds a peer's identity.
func isPeer(dataDir string) bool {
	_, err := pki.Load(dataDir, time.Now())
	return err == nil
}
