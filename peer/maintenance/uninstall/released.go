package uninstall

import (
	"cmp"
	"errors"
	"io/fs"
	"time"

	"shoal/peer/pki"
)

// Each start of a peer records its Host in today's form. But an uninstall may find a data directory on which this release has never started,
// so this file completes what earlier releases have recorded.

const (
	defaultCgroup = "shoal"
	// kubeletDir is the kubelet directory of 0.2 and earlier, which did not record it.
	kubeletDir = "/var/lib/kubelet"
)

// hostOf returns the recorded Host. For the data directory of a release that recorded none, it uses defaults and the peer's identity.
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

// csiDir returns the directory below which CSI drivers have mounted the peer's volumes.
func (r *Remains) csiDir() string { return cmp.Or(r.host.KubeletDir, kubeletDir) }

// socketDir returns the kubelet directory that has the peer's sockets, or "". Only the peer with the default data directory owned kubeletDir.
func (r *Remains) socketDir() string {
	if r.dataDir == pki.DefaultDataDir {
		return r.csiDir()
	}
	return r.host.KubeletDir
}
