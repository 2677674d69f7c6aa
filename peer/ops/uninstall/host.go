package uninstall

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal/internal/atomicfile"
	"shoal/peer/pki"
)

const (
	hostFile          = "host.json"
	forwardingSetting = "/proc/sys/net/ipv4/ip_forward"
	defaultCgroup     = "shoal"
)

// Host is what a peer writes down at each start, in its data directory, of what it uses on its host. It outlives the peer's membership.
type Host struct {
	CgroupParent string       `json:"cgroupParent"`
	Containerd   string       `json:"containerd,omitempty"` // socket of the system's; empty with the embedded one
	Pods         netip.Prefix `json:"pods"`                 // ranges of the cluster
	Services     netip.Prefix `json:"services"`
	// SecondPods and SecondServices are those of IPv6, if the cluster has any.
	SecondPods     netip.Prefix `json:"secondPods,omitzero"`
	SecondServices netip.Prefix `json:"secondServices,omitzero"`
	// Range is that of this host's own pods.
	Range netip.Prefix `json:"range,omitzero"`
	// KubeletDir, CNIConfDir and CNIBinDir are where other programs find the node.
	KubeletDir string `json:"kubeletDir,omitempty"`
	CNIConfDir string `json:"cniConfDir,omitempty"`
	CNIBinDir  string `json:"cniBinDir,omitempty"`
	// ClusterFile names the cluster outside the data directory.
	ClusterFile string `json:"clusterFile,omitempty"`
	// Port is the peer port, which `peer fix-firewall` opens to pods.
	Port int `json:"port,omitempty"`
	// ForwardingWasOff says that the host did not forward packets before a peer made it.
	ForwardingWasOff bool `json:"forwardingWasOff,omitempty"`
}

// errDamaged is the error of a file that is there and makes no sense.
var errDamaged = errors.New("remove it; the peer re-creates it at its next start")

// Note writes down what a peer is about to use. It must be called before the peer changes the host. A damaged file keeps no peer from starting.
func Note(dataDir string, now Host) error {
	before, err := readHost(dataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errDamaged) {
		return err
	}
	setting, err := os.ReadFile(forwardingSetting)
	if err != nil {
		return fmt.Errorf("check whether this host forwards packets: %w", err)
	}
	// Later starts find it on, until the host is booted.
	now.ForwardingWasOff = before.ForwardingWasOff || strings.TrimSpace(string(setting)) == "0"
	if now == before {
		return nil
	}
	return write(dataDir, now)
}

// NoteRange writes down which range the pods of this host have.
func NoteRange(dataDir string, own netip.Prefix) error {
	host, err := readHost(dataDir)
	if err != nil || host.Range == own {
		return err
	}
	host.Range = own
	return write(dataDir, host)
}

// Noted is what was written down, as far as it can be read.
func Noted(dataDir string) Host {
	host, err := readHost(dataDir)
	if err != nil {
		return Host{}
	}
	return host
}

func write(dataDir string, now Host) error {
	text, err := json.Marshal(now)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(dataDir, hostFile), text, atomicfile.Durable); err != nil {
		return fmt.Errorf("record the host resources in use: %w", err)
	}
	return nil
}

func readHost(dataDir string) (Host, error) {
	path := filepath.Join(dataDir, hostFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return Host{}, err
	}
	var host Host
	if err := json.Unmarshal(text, &host); err != nil {
		return Host{}, fmt.Errorf("%s cannot be read (%w): %w", path, err, errDamaged)
	}
	return host, nil
}

// hostOf is what was written down, or what can be told of a directory of releases that wrote nothing.
func hostOf(dataDir string) (Host, error) {
	host, err := readHost(dataDir)
	if !errors.Is(err, fs.ErrNotExist) {
		return host, err
	}
	host.CgroupParent = defaultCgroup
	if self, err := pki.Load(dataDir, time.Now()); err == nil {
		host.Pods, host.Services = self.Cluster().ClusterCIDR, self.Cluster().ServiceCIDR
	}
	return host, nil
}
