// Package uninstall finds and removes everything that a peer has put on its host, for `peer uninstall`. The peer is no longer running, and may have
// crashed at any point.
package uninstall

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"shoal/internal/rules/localvolume"
	"shoal/mesh/cleanup"
	"shoal/mesh/cni"
	"shoal/peer/health/crashlog"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/embedded"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/csi"
	"shoal/runtime/logarchive"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/device"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/driver"
	"shoal/runtime/volumes"
)

// lockFile is in every data directory, from the first start on; it is that of the administration socket.
const lockFile = "peer.sock.lock"

// Where the logs of pods are, if the data directory is the usual one.
const (
	podLogs  = "/var/log/pods"
	logLinks = "/var/log/containers"
)

// Remains are what is there.
type Remains struct {
	// Pods run now, as NAMESPACE/NAME.
	Pods []string
	// Network are interfaces, routes, addresses, rules and sockets.
	Network []string
	// Folders hold what is deleted: the data folder last.
	Folders []string
	// Owned are the directories in which the host's owner has put manifests, charts or images. They are deleted with the data directory.
	Owned []string
	// Volumes are the directories of persistent volumes with something in them. No other host has a copy.
	Volumes []string
	// OtherDisks are the directories outside the data directory that have local volumes. They are not deleted.
	OtherDisks []string
	// LastCopies are the directories of copies of replicated volumes of which no other was known to be in sync.
	LastCopies []string

	dataDir, stateDir string
	host              Host
	traces            []cleanup.Trace
}

// ErrNoData means that a directory is not a peer's.
var ErrNoData = errors.New("no peer has ever run on this data directory")

// Find looks for everything of the peer with this data directory. It changes nothing.
func Find(dataDir string) (*Remains, error) {
	dataDir, err := filepath.Abs(dataDir)
	if err != nil {
		return nil, err
	}
	if _, err := os.Lstat(filepath.Join(dataDir, lockFile)); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%s: %w", dataDir, ErrNoData)
		}
		return nil, err
	}
	r := &Remains{dataDir: dataDir, stateDir: containerd.StateDir(dataDir)}
	if r.host, err = hostOf(dataDir); err != nil {
		return nil, err
	}
	if err := r.findNetwork(); err != nil {
		return nil, err
	}
	r.findPods()
	local := volumes.LocalAt(datadir.Dir(dataDir).LocalVolumes())
	r.Volumes = slices.DeleteFunc(filled(filepath.Join(r.dataDir, "volumes", "*")), func(dir string) bool {
		target, _ := os.Readlink(dir) // it fails for a directory
		return localvolume.NodePathAt(target, filepath.Base(dir)) != "" || slices.Contains(local.Migrated(), filepath.Base(dir))
	})
	r.OtherDisks = local.Disks()
	found, err := disk.List(datadir.Dir(dataDir).Copies())
	if err != nil {
		return nil, err
	}
	for _, f := range found {
		if f.Alone || f.Err != nil {
			r.LastCopies = append(r.LastCopies, f.Path)
		}
	}
	r.LastCopies = append(r.LastCopies, filled(filepath.Join(datadir.Dir(dataDir).Copies(), "kept", "*"))...) // by `peer volume accept`
	r.Owned = filled(filepath.Join(r.dataDir, "manifests"), filepath.Join(r.dataDir, "charts"), filepath.Join(r.dataDir, "images"))
	for _, dir := range []string{r.stateDir, dataDir} {
		if _, err := os.Lstat(dir); err == nil {
			r.Folders = append(r.Folders, dir)
		}
	}
	return r, nil
}

// Crashes says how the last starts of the peer went that has this data directory.
func Crashes(dataDir string) crashlog.Report { return crashlog.Read(containerd.StateDir(dataDir)) }

func (r *Remains) findNetwork() (err error) {
	r.Network = nil
	if r.traces, err = cleanup.Find([]netip.Prefix{r.host.Pods, r.host.SecondPods}, []netip.Prefix{r.host.Services, r.host.SecondServices}); err != nil {
		return err
	}
	for _, trace := range r.traces {
		r.Network = append(r.Network, trace.What)
	}
	return nil
}

func (r *Remains) findPods() {
	files, _ := filepath.Glob(filepath.Join(r.stateDir, "p", "*", "sandbox.json"))
	for _, file := range files {
		var pod struct{ Namespace, Name string }
		if text, err := os.ReadFile(file); err == nil && json.Unmarshal(text, &pod) == nil {
			r.Pods = append(r.Pods, pod.Namespace+"/"+pod.Name)
		}
	}
	slices.Sort(r.Pods)
}

// filled are the directories with something in them.
func filled(patterns ...string) []string {
	var found []string
	for _, pattern := range patterns {
		dirs, _ := filepath.Glob(pattern)
		for _, dir := range dirs {
			if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
				found = append(found, dir)
			}
		}
	}
	return found
}

// Stop ends everything that runs, and takes mounts, cgroups, network and sockets away, as a reboot would. The data stay, and a peer that is
// started again goes on from them.
func (r *Remains) Stop(ctx context.Context, progress func(string)) error {
	if err := r.stopVolumes(ctx); err != nil {
		return err
	}
	progress("stopping pods and containerd")
	config := containerd.SweepConfig{StateDir: r.stateDir, CgroupRoot: "/" + r.host.CgroupParent + "/pods", Socket: r.host.Containerd}
	if err := containerd.Sweep(ctx, config); err != nil {
		return err
	}
	plugins := cni.Config{ConfDir: r.host.CNIConfDir, BinDir: r.host.CNIBinDir, Dir: filepath.Join(r.dataDir, "node", "cni")}
	if err := cni.Uninstall(ctx, plugins); err != nil {
		return err
	}
	progress("unmounting volumes")
	if err := device.SweepAll(r.stateDir); err != nil {
		return err
	}
	// Releases did not note the kubelet's directory.
	if err := csi.Sweep(cmp.Or(r.host.KubeletDir, kubeletDir), filepath.Join(r.dataDir, "node", "csi.json")); err != nil {
		return err
	}
	if err := volumes.HideAll(filepath.Join(r.dataDir, "node", "volumes"), r.host.KubeletDir); err != nil {
		return err
	}
	for _, dir := range []string{"node", "containerd"} {
		if err := volumes.UnmountBelow(filepath.Join(r.dataDir, dir)); err != nil {
			return err
		}
	}
	if err := volumes.RemoveAll(r.stateDir); err != nil {
		return err
	}
	// The last peer of the host takes the directory of them all with it.
	if err := os.Remove(filepath.Dir(r.stateDir)); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	progress("taking the network down")
	if err := r.findNetwork(); err != nil { // the pods' ends of it have gone with them
		return err
	}
	var failed []error
	for _, trace := range r.traces {
		failed = append(failed, trace.Remove())
	}
	if err := errors.Join(failed...); err != nil {
		return err
	}
	return r.stopForwarding(progress)
}

// volumeTimeout bounds each step with replicated volumes, which may wait for a peer.
const volumeTimeout = 10 * time.Second

// stopVolumes ends their program, ahead of the pods: one that is frozen, or waits for a volume, does not die.
func (r *Remains) stopVolumes(ctx context.Context) error {
	syncing, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	program := func() (string, error) { return embedded.Find(embedded.Volumes, datadir.Dir(r.dataDir).Programs()) }
	_ = driver.Sync(syncing, program, r.stateDir, "") // as far as it goes
	stopping, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	if err := (control.Place{StateDir: r.stateDir}).Stop(stopping); err != nil {
		return fmt.Errorf("stop peer-volumes: %w", err)
	}
	if len(device.List(device.Prefix(r.stateDir))) > 0 {
		pods, _ := fence.Dir(r.stateDir).Pods() // those that can be read
		for _, pod := range pods {
			_, _ = pod.Kill() // what is left of it is swept next
		}
	}
	return nil
}

// stopForwarding puts the host's setting back, unless others rely on it by now.
func (r *Remains) stopForwarding(progress func(string)) error {
	if !r.host.ForwardingWasOff {
		return nil
	}
	others, err := cleanup.Forwarders()
	if err != nil {
		return err
	}
	if len(others) > 0 {
		progress("net.ipv4.ip_forward stays on: " + strings.Join(others, ", ") + " may need it")
		return nil
	}
	if err := os.WriteFile(forwardingSetting, []byte("0"), 0); err != nil {
		return fmt.Errorf("stop forwarding packets: %w", err)
	}
	return nil
}

// Delete removes logs and the data directory, after Stop. What marks the directory as a peer's goes last, so that an interrupted one can be repeated.
func (r *Remains) Delete(progress func(string)) error {
	progress("deleting " + r.dataDir)
	kubelet := r.host.KubeletDir
	if r.dataDir == pki.DefaultDataDir {
		kubelet = cmp.Or(kubelet, kubeletDir) // releases did not note it
		if err := errors.Join(r.deleteLogs(), os.RemoveAll(logarchive.HostDir), containerd.DropAppArmor()); err != nil {
			return err
		}
	}
	if kubelet != "" {
		if err := deleteSockets(kubelet); err != nil {
			return err
		}
	}
	if err := os.Remove(r.host.ClusterFile); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EROFS) {
		return err
	}
	entries, err := os.ReadDir(r.dataDir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if name := entry.Name(); name != lockFile && name != hostFile {
			if err := deleteAll(filepath.Join(r.dataDir, name)); err != nil {
				return err
			}
		}
	}
	for _, name := range []string{hostFile, lockFile} {
		if err := os.Remove(filepath.Join(r.dataDir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	// A disk that the host has mounted there stays, empty.
	if err := os.Remove(r.dataDir); err != nil && !errors.Is(err, unix.EBUSY) {
		return err
	}
	return nil
}

// deleteAll deletes a file or directory. Right in the data directory, only the host mounts something, such as a larger disk for images: that is
// emptied and stays mounted.
func deleteAll(path string) error {
	mounted, err := mountinfo.Mounted(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !mounted {
		return volumes.RemoveAll(path)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if entry.Name() == "lost+found" {
			continue
		}
		if err := volumes.RemoveAll(filepath.Join(path, entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

// deleteLogs removes the logs of this peer's pods, whose UIDs the data directory has, and the links to them. Another node agent of the host may
// keep its own there.
func (r *Remains) deleteLogs() error {
	pods, err := os.ReadDir(filepath.Join(r.dataDir, "node", "pods"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, pod := range pods {
		logs, err := filepath.Glob(filepath.Join(podLogs, "*_*_"+pod.Name()))
		if err != nil {
			return err
		}
		for _, dir := range logs {
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
		}
	}
	links, err := filepath.Glob(filepath.Join(logLinks, "*.log"))
	if err != nil {
		return err
	}
	for _, link := range links {
		target, err := os.Readlink(link)
		if err != nil || !strings.HasPrefix(target, podLogs+"/") {
			continue
		}
		if _, err := os.Stat(target); errors.Is(err, fs.ErrNotExist) {
			if err := os.Remove(link); err != nil {
				return err
			}
		}
	}
	for _, dir := range []string{podLogs, logLinks} {
		if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
			return err
		}
	}
	return nil
}
