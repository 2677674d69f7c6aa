// Package uninstall finds and removes everything that a peer has put on its host, for `peer uninstall`. The peer is no longer running, and may have
// crashed at any point.
package uninstall

import (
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

// lockFile is the lock of the admin socket. Every data directory has it from the first start on.
const lockFile = "peer.sock.lock"

// The locations of pod logs when the peer uses the default data directory.
const (
	podLogs  = "/var/log/pods"
	logLinks = "/var/log/containers"
)

// Remains lists everything that a peer has left on its host.
type Remains struct {
	// Pods are the running pods, as NAMESPACE/NAME.
	Pods []string
	// Network describes the interfaces, routes, addresses, rules and sockets.
	Network []string
	// Folders are the directories to delete, with the data directory last.
	Folders []string
	// Owned are the directories in which the administrator has put manifests, charts or images. They are deleted with the data directory.
	Owned []string
	// Volumes are the non-empty directories of local persistent volumes. No other host has their data.
	Volumes []string
	// OtherDisks are the directories outside the data directory that have local volumes. They are not deleted.
	OtherDisks []string
	// LastCopies are the directories of volume replicas for which no other replica was known to be in sync.
	LastCopies []string

	dataDir, stateDir string
	host              Host
	traces            []cleanup.Trace
}

// ErrNoData means that a directory is not a peer's.
var ErrNoData = errors.New("no peer has ever run on this data directory")

// Find lists the remains of the peer with this data directory. It changes nothing.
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
	r.Volumes = slices.DeleteFunc(nonEmptyDirs(filepath.Join(r.dataDir, "volumes", "*")), func(dir string) bool {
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
	r.LastCopies = append(r.LastCopies, nonEmptyDirs(filepath.Join(datadir.Dir(dataDir).Copies(), "kept", "*"))...) // by `peer volume accept`
	r.Owned = nonEmptyDirs(filepath.Join(r.dataDir, "manifests"), filepath.Join(r.dataDir, "charts"), filepath.Join(r.dataDir, "images"))
	for _, dir := range []string{r.stateDir, dataDir} {
		if _, err := os.Lstat(dir); err == nil {
			r.Folders = append(r.Folders, dir)
		}
	}
	return r, nil
}

// Crashes returns the outcome of the last starts of the peer with this data directory.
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

// nonEmptyDirs returns the non-empty directories that match the glob patterns.
func nonEmptyDirs(patterns ...string) []string {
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

// Stop stops all of the peer's remaining processes, and removes its mounts, cgroups, network configuration and sockets, as a reboot
// would. The data is kept, and a restarted peer resumes from it.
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
	if err := csi.Sweep(r.csiDir(), filepath.Join(r.dataDir, "node", "csi.json")); err != nil {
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
	// The parent is shared by all peers of the host, so only the last one can remove it.
	if err := os.Remove(filepath.Dir(r.stateDir)); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	progress("taking the network down")
	if err := r.findNetwork(); err != nil { // list again: the pods' interfaces disappeared with the pods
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

// volumeTimeout bounds the sync and the stop of replicated volumes, each of which may wait for another peer.
const volumeTimeout = 10 * time.Second

// stopVolumes syncs the replicated volumes and stops peer-volumes. It must run before the pods are swept, because a pod that is
// frozen or blocked on a volume does not exit.
func (r *Remains) stopVolumes(ctx context.Context) error {
	syncing, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	program := func() (string, error) { return embedded.Find(embedded.Volumes, datadir.Dir(r.dataDir).Programs()) }
	_ = driver.Sync(syncing, program, r.stateDir, "") // best effort
	stopping, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	if err := (control.Place{StateDir: r.stateDir}).Stop(stopping); err != nil {
		return fmt.Errorf("stop peer-volumes: %w", err)
	}
	if len(device.List(device.Prefix(r.stateDir))) > 0 {
		pods, _ := fence.Dir(r.stateDir).Pods() // unreadable entries are skipped
		for _, pod := range pods {
			_, _ = pod.Kill() // the sweep that follows removes any leftovers
		}
	}
	return nil
}

// stopForwarding disables IP forwarding if a peer had enabled it, unless other software may now rely on it.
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

// Delete removes the logs and the data directory. Call it after Stop. The files that identify the directory as a peer's are removed
// last, so that an interrupted uninstall can be repeated.
func (r *Remains) Delete(progress func(string)) error {
	progress("deleting " + r.dataDir)
	if r.dataDir == pki.DefaultDataDir {
		if err := errors.Join(r.deleteLogs(), os.RemoveAll(logarchive.HostDir), containerd.DropAppArmor()); err != nil {
			return err
		}
	}
	if kubelet := r.socketDir(); kubelet != "" {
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
	// If the data directory is a mount point, it stays mounted and empty.
	if err := os.Remove(r.dataDir); err != nil && !errors.Is(err, unix.EBUSY) {
		return err
	}
	return nil
}

// deleteAll deletes an entry of the data directory. A mount point at that level belongs to the administrator, such as a larger disk
// for images, so it is emptied and stays mounted.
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

// deleteLogs removes the logs of this peer's pods, identified by the UIDs in the data directory, and the symlinks to them. Another
// node agent on the host may keep its logs in the same directories.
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
