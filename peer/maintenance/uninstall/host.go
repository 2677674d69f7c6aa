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

	"shoal/internal/atomicfile"
)

const (
	hostFile          = "host.json"
	forwardingSetting = "/proc/sys/net/ipv4/ip_forward"
)

// Host lists the host resources that a peer uses. The peer records it in its data directory at each start, and the record remains
// after the peer has left its cluster.
type Host struct {
	CgroupParent string       `json:"cgroupParent"`
	Containerd   string       `json:"containerd,omitempty"` // socket of the system's containerd; empty with the embedded one
	Pods         netip.Prefix `json:"pods"`                 // the cluster's CIDRs
	Services     netip.Prefix `json:"services"`
	// SecondPods and SecondServices are the cluster's IPv6 CIDRs, if it has any.
	SecondPods     netip.Prefix `json:"secondPods,omitzero"`
	SecondServices netip.Prefix `json:"secondServices,omitzero"`
	// Range is this host's pod CIDR.
	Range netip.Prefix `json:"range,omitzero"`
	// KubeletDir, CNIConfDir and CNIBinDir are the directories that the node shares with plugins and other tools.
	KubeletDir string `json:"kubeletDir,omitempty"`
	CNIConfDir string `json:"cniConfDir,omitempty"`
	CNIBinDir  string `json:"cniBinDir,omitempty"`
	// ClusterFile is the file outside the data directory that identifies the cluster.
	ClusterFile string `json:"clusterFile,omitempty"`
	// Port is the peer port, which `peer fix-firewall` opens to pods.
	Port int `json:"port,omitempty"`
	// ForwardingWasOff is set if IP forwarding was disabled before a peer enabled it.
	ForwardingWasOff bool `json:"forwardingWasOff,omitempty"`
}

// errDamaged marks a host file that exists but cannot be parsed.
var errDamaged = errors.New("remove it; the peer re-creates it at its next start")

// Note records the resources that a peer is about to use. It must be called before the peer changes the host. A damaged file is
// overwritten, so that it does not prevent the start.
func Note(dataDir string, now Host) error {
	before, err := readHost(dataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errDamaged) {
		return err
	}
	setting, err := os.ReadFile(forwardingSetting)
	if err != nil {
		return fmt.Errorf("check whether this host forwards packets: %w", err)
	}
	// The flag is sticky, because later starts find forwarding enabled until the host reboots.
	now.ForwardingWasOff = before.ForwardingWasOff || strings.TrimSpace(string(setting)) == "0"
	if now == before {
		return nil
	}
	return write(dataDir, now)
}

// NoteRange records this host's pod CIDR.
func NoteRange(dataDir string, own netip.Prefix) error {
	host, err := readHost(dataDir)
	if err != nil || host.Range == own {
		return err
	}
	host.Range = own
	return write(dataDir, host)
}

// Noted returns the recorded Host, or the zero value if the record cannot be read.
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
