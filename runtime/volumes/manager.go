package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/mounts"
	"shoal/internal/rules/podvolumes"
	"shoal/runtime/csi"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// refreshEvery is how often projected content is compared with its source, unless a change notification comes first.
const refreshEvery = 90 * time.Second

// Config of a Manager.
type Config struct {
	Dir     string // the manager's own directory
	Objects engine.Objects
	// KubeletDir is where third-party tools look for pods' volumes; optional.
	KubeletDir string
	// Allocatable gives the default for unset limits in downward API files; optional.
	Allocatable func() corev1.ResourceList
	// Provision creates the volume of an unbound claim, if this node is responsible for it, and returns the updated claim; optional.
	Provision func(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolumeClaim, error)
	// Holds are the volumes on which no pod may start; optional.
	Holds *Holds
	// NodeName is for messages.
	NodeName string
	// Image mounts the image of an image volume for the lifetime of the pod's sandbox; optional.
	Image func(ctx context.Context, pod *corev1.Pod, volume *corev1.Volume) (dir string, err error)
	// CSI mounts volumes through CSI drivers; optional.
	CSI *csi.Manager
	// Mounts preserves memory-backed mounts, whose content an unmount would destroy; optional.
	Mounts *mounts.Holder
	// Resized receives the progress of a claim's file system expansion; optional.
	Resized func(ctx context.Context, claim *corev1.PersistentVolumeClaim, progress csi.Resize) error
	Logger  *slog.Logger // nil = slog.Default()
	// TokensSince returns when the current service account signing key came into use. Older tokens are replaced; optional.
	TokensSince func() time.Time
	// Event records an event about a pod; optional.
	Event func(about runtime.Object, kind, reason, message string)
}

// Manager sets up the volumes of pods. It implements engine.Volumes and prometheus.Collector.
type Manager struct {
	mountMetrics

	cfg Config
	log *slog.Logger

	mu           sync.Mutex
	pods         map[types.UID]map[string]source // by pod and volume name, once prepared
	tokens       map[tokenKey]token
	certificates map[certificateKey]credential
	trims        map[trimKey]trim
	spaceChecks  sync.Map // the UIDs of the pods for which watchSpace has a timer

	formatting sync.Mutex // held while a device is inspected, formatted and mounted
}

// source is where a prepared volume is on the host.
type source struct {
	path      string
	readOnly  bool   // overrides the volumeMount's setting
	block     bool   // a device, not a directory
	plugin    string // the kubelet's plugin name; set for claims and for exposed volumes
	exposedAs string // its name in the kubelet's directory; "" if it is not exposed there
	// lost is the error for a provisioned local volume whose directory is gone; nil for other volumes.
	lost error
}

var _ engine.Volumes = (*Manager)(nil)

// New creates the directories and the tmpfs for secret content, unless they exist from an earlier process. It needs CAP_SYS_ADMIN.
func New(cfg Config) (*Manager, error) {
	if cfg.Dir == "" || !filepath.IsAbs(cfg.Dir) {
		return nil, errors.New("volumes: an absolute Dir is needed")
	}
	if cfg.Allocatable == nil {
		cfg.Allocatable = func() corev1.ResourceList { return nil }
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	m := &Manager{
		cfg: cfg, log: cfg.Logger, mountMetrics: newMountMetrics(),
		pods: map[types.UID]map[string]source{}, tokens: map[tokenKey]token{}, certificates: map[certificateKey]credential{},
		trims: map[trimKey]trim{},
	}
	for _, dir := range []string{m.diskRoot(), m.memoryRoot()} {
		if err := os.MkdirAll(dir, 0o750); err != nil {
			return nil, fmt.Errorf("volumes: %w", err)
		}
	}
	if err := m.mountMemory("tmpfs", m.memoryRoot(), "mode=0750"); err != nil {
		return nil, fmt.Errorf("volumes: tmpfs for secrets at %s: %w", m.memoryRoot(), err)
	}
	return m, nil
}

func diskRoot(dir string) string { return filepath.Join(dir, "disk") }

func (m *Manager) diskRoot() string   { return diskRoot(m.cfg.Dir) }
func (m *Manager) memoryRoot() string { return filepath.Join(m.cfg.Dir, "memory") }

// podDirs are the directories of a pod, on disk and on tmpfs.
func (m *Manager) podDirs(uid types.UID) []string {
	return []string{filepath.Join(m.diskRoot(), string(uid)), filepath.Join(m.memoryRoot(), string(uid))}
}

func (m *Manager) diskDir(uid types.UID, volume string) string {
	return filepath.Join(m.diskRoot(), string(uid), volume)
}

func (m *Manager) memoryDir(uid types.UID, volume string) string {
	return filepath.Join(m.memoryRoot(), string(uid), volume)
}

// Prepare implements engine.Volumes. An error names the volume, as users know it from the kubelet's FailedMount events.
func (m *Manager) Prepare(ctx context.Context, pod *corev1.Pod) (again time.Time, err error) {
	sources := make(map[string]source, len(pod.Spec.Volumes))
	var failed []error
	used := podvolumes.Mounted(pod)
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if !used[v.Name] {
			failed = append(failed, m.provisionUnused(ctx, pod, v))
			continue
		}
		begun := time.Now()
		s, next, err := m.prepare(ctx, pod, v)
		if ctx.Err() == nil {
			m.observeMount(cmp.Or(pluginOf(v.VolumeSource), s.plugin, "N/A"), time.Since(begun), err)
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("MountVolume.SetUp failed for volume %q : %w", v.Name, err))
			continue
		}
		if err := m.expose(pod.UID, s); err != nil {
			m.log.Warn("tools that look for a volume in the kubelet's directory will not find it", "pod", plan.PodText(pod), "volume", v.Name,
				"error", err)
		}
		sources[v.Name] = s
		again = earlier(again, next)
	}
	if err := errors.Join(failed...); err != nil {
		return time.Time{}, err
	}
	m.mu.Lock()
	m.pods[pod.UID] = sources
	m.mu.Unlock()
	return earlier(earlier(again, m.repeatConflicts(pod)), m.trimDisplaced(ctx, pod)), nil
}

// prepare sets up one volume. next is when to call it again; zero for never.
func (m *Manager) prepare(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) (s source, next time.Time, err error) {
	if err := CheckKind(v); err != nil {
		return source{}, time.Time{}, err
	}
	now := time.Now()
	switch {
	case v.EmptyDir != nil:
		s, err = m.emptyDir(pod, v)
		s.plugin, s.exposedAs = emptyDirPlugin, v.Name
		return s, time.Time{}, err
	case v.HostPath != nil:
		err = checkHostPath(v.HostPath)
		return source{path: v.HostPath.Path}, time.Time{}, err
	case v.ConfigMap != nil, v.Secret != nil, v.DownwardAPI != nil, v.Projected != nil:
		return m.content(ctx, pod, v, now)
	case claimOf(pod, v) != "":
		return m.claim(ctx, pod, v)
	case v.CSI != nil && m.cfg.CSI != nil:
		return m.publishCSI(ctx, csi.Volume{Pod: pod, Name: v.Name, Inline: v.CSI})
	case v.NFS != nil:
		s, err = m.mountNFS(ctx, pod, v.Name, v.NFS, nil)
		s.plugin, s.exposedAs = nfsPlugin, v.Name
		return s, time.Time{}, err
	case v.Image != nil && m.cfg.Image != nil:
		s.readOnly = true
		s.path, err = m.cfg.Image(ctx, pod, v)
		return s, time.Time{}, err
	}
	return source{}, time.Time{}, errNoPlugin(v)
}

// kindOf is the field that describes a volume, such as nfs.
func kindOf(v *corev1.Volume) string {
	source := reflect.ValueOf(v.VolumeSource)
	for i := range source.NumField() {
		if !source.Field(i).IsZero() {
			name, _, _ := strings.Cut(source.Type().Field(i).Tag.Get("json"), ",")
			return name
		}
	}
	return "unknown"
}

// Cleanup implements engine.Volumes.
func (m *Manager) Cleanup(ctx context.Context, uid types.UID) error {
	if uid == "" || filepath.Base(string(uid)) != string(uid) {
		return fmt.Errorf("volumes: %q is not the UID of a pod", uid)
	}
	m.mu.Lock()
	delete(m.pods, uid)
	maps.DeleteFunc(m.trims, func(key trimKey, _ trim) bool { return key.pod == uid })
	maps.DeleteFunc(m.tokens, func(key tokenKey, _ token) bool { return key.pod == uid })
	maps.DeleteFunc(m.certificates, func(key certificateKey, _ credential) bool { return key.pod == uid })
	m.mu.Unlock()
	if err := unexpose(m.cfg.KubeletDir, uid); err != nil {
		return err
	}
	var errs []error
	for _, dir := range m.podDirs(uid) {
		m.cfg.Mounts.Release(dir)
		errs = append(errs, removeTree(dir))
	}
	if err := errors.Join(errs...); err != nil || m.cfg.CSI == nil {
		return err
	}
	return m.cfg.CSI.Unpublish(ctx, uid) // nothing is mounted from these volumes any more
}

// Existing implements engine.Volumes.
func (m *Manager) Existing(context.Context) ([]types.UID, error) {
	seen := map[types.UID]bool{}
	var out []types.UID
	if m.cfg.CSI != nil {
		out = m.cfg.CSI.Pods()
		for _, uid := range out {
			seen[uid] = true
		}
	}
	for _, root := range []string{m.diskRoot(), m.memoryRoot()} {
		entries, err := os.ReadDir(root)
		if err != nil {
			return nil, fmt.Errorf("volumes: %w", err)
		}
		for _, e := range entries {
			if uid := types.UID(e.Name()); !seen[uid] {
				seen[uid] = true
				out = append(out, uid)
			}
		}
	}
	return out, nil
}

// Usage implements engine.Volumes.
func (m *Manager) Usage(pod *corev1.Pod) map[string]engine.FSUsage {
	out := map[string]engine.FSUsage{}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		dir := m.diskDir(pod.UID, v.Name)
		if v.EmptyDir == nil {
			dir = m.memoryDir(pod.UID, v.Name)
		}
		if bytes, inodes, err := treeUsage(dir); err == nil {
			out[v.Name] = engine.FSUsage{UsedBytes: uint64(bytes), InodesUsed: inodes}
		}
	}
	return out
}

// RemoveAll unmounts everything below a Manager's directory and deletes it, for a node that leaves the cluster permanently. No pod
// may run.
func RemoveAll(dir string) error { return removeTree(dir) }

// makeDir creates a directory with exactly this mode, regardless of the umask. An existing directory stays unchanged.
func makeDir(dir string, mode os.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o750); err != nil {
		return err
	}
	if err := os.Mkdir(dir, mode); err != nil {
		if errors.Is(err, os.ErrExist) {
			return nil
		}
		return err
	}
	return os.Chmod(dir, mode)
}
