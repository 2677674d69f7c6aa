// Package cni calls the CNI plugins that add-ons chain to the pod network: service meshes, Multus, and the reference plugins.
//
// The pod network itself is not a plugin: package podnet connects a pod before anything here runs. But installers look for a configuration to append
// to or delegate to, so one exists. Its first plugin, "shoal", only reports the pod's interface and addresses. As long as no plugin is chained,
// nothing is executed.
//
// Source: https://www.cni.dev/docs/spec/ (1.0.0)
package cni

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/containernetworking/cni/libcni"

	"shoal/internal/atomicfile"
)

const (
	// defaultTimeout is how long all plugins together have for a pod.
	defaultTimeout = 2 * time.Minute
	// releaseTries is how often plugins are asked to let go of a pod. One that never does must not keep the pod for ever.
	releaseTries = 5
)

// Config says where plugins are.
type Config struct {
	ConfDir, BinDir string
	// Dir remembers which pods were handed to which plugins, over reboots: they may have addresses to give back.
	Dir string
	// NamespaceDir is where plugins that run in pods expect network namespaces.
	NamespaceDir string        // "" = /var/run/netns
	Timeout      time.Duration // 0 = two minutes
	Log          *slog.Logger
}

// Chain is the plugins of one node. Calls for different pods may come at once.
type Chain struct {
	cfg     Config
	plugins *libcni.CNIConfig

	mu   sync.Mutex
	pods map[string]handed // by UID
}

// handed is a pod that plugins are called for, as it is written down.
type handed struct {
	Pod
	// List is the configuration by which they were; none before they are.
	List json.RawMessage `json:"list,omitempty"`
	// Done says that all have succeeded.
	Done     bool `json:"done,omitempty"`
	failures int  // to let go
}

// Open reads what a predecessor has written down.
func Open(cfg Config) *Chain {
	cfg.Timeout, cfg.Log = cmp.Or(cfg.Timeout, defaultTimeout), cmp.Or(cfg.Log, slog.Default())
	cfg.NamespaceDir = cmp.Or(cfg.NamespaceDir, "/var/run/netns")
	c := &Chain{
		cfg: cfg, pods: map[string]handed{},
		plugins: libcni.NewCNIConfigWithCacheDir([]string{cfg.BinDir}, filepath.Join(cfg.Dir, "cache"), &programs{}),
	}
	entries, _ := os.ReadDir(filepath.Join(cfg.Dir, "pods")) // there is none before the first
	for _, entry := range entries {
		var h handed
		text, err := os.ReadFile(c.record(entry.Name()))
		if err == nil {
			err = json.Unmarshal(text, &h)
		}
		if err != nil || h.UID != entry.Name() {
			cfg.Log.Warn("CNI plugins will not be called when a pod is deleted: its record is damaged", "file", c.record(entry.Name()), "error", err)
			_ = os.Remove(c.record(entry.Name()))
			continue
		}
		c.pods[h.UID] = h
	}
	return c
}

func (c *Chain) record(uid string) string { return filepath.Join(c.cfg.Dir, "pods", uid) }

func (c *Chain) find(uid string) (handed, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h, found := c.pods[uid]
	return h, found
}

func (c *Chain) note(h handed) error {
	c.mu.Lock()
	c.pods[h.UID] = h
	c.mu.Unlock()
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(c.record(h.UID)), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(c.record(h.UID), text, atomicfile.Volatile)
}

// Begin is called before a pod's new sandbox is connected. From then on the pod is Unfinished, if there are plugins, until Add has succeeded: so no
// crash in between has its containers start without them.
func (c *Chain) Begin(ctx context.Context, pod Pod) error {
	if err := c.Delete(ctx, pod.UID); err != nil { // of the sandbox before a reboot
		return err
	}
	if found, err := load(c.cfg.ConfDir); err != nil || found.list == nil {
		return err
	}
	return c.note(handed{Pod: pod})
}

// Unfinished reports whether plugins have yet to be called for a pod.
func (c *Chain) Unfinished(uid string) bool {
	h, found := c.find(uid)
	return found && !h.Done
}

// Add calls the plugins for an unfinished pod. When one fails, all are told to undo what they did, and links that they left in the pod are deleted.
func (c *Chain) Add(ctx context.Context, uid string, link Link) error {
	h, found := c.find(uid)
	if !found || h.Done {
		return nil
	}
	if h.List != nil { // a predecessor ended in the middle
		c.undo(ctx, h)
	}
	configured, err := load(c.cfg.ConfDir) // anew: it may have been corrected
	if err != nil {
		return err
	}
	if h.List = nil; configured.list == nil {
		return c.forget(uid)
	}
	h.List = configured.list.Bytes
	if err := errors.Join(c.note(h), c.writeResult(uid, configured.ownVersion(), link), showNamespace(link.Namespace, c.namespace(uid))); err != nil {
		return err
	}
	limited, cancel := context.WithTimeoutCause(ctx, c.cfg.Timeout, fmt.Errorf("no response within %s", c.cfg.Timeout))
	defer cancel()
	if _, err = c.plugins.AddNetworkList(limited, configured.list, h.runtime(c.namespace(uid))); err != nil {
		c.undo(context.WithoutCancel(ctx), h)
		h.List = nil
		return errors.Join(fmt.Errorf("%s: %w", configured.file, err), c.note(h))
	}
	h.Done = true
	return c.note(h)
}

// undo leaves the pod as it was before plugins were called, as far as that is possible.
func (c *Chain) undo(ctx context.Context, h handed) {
	if err := errors.Join(c.release(ctx, h), deleteOtherLinks(c.namespace(h.UID))); err != nil {
		c.cfg.Log.Warn("CNI plugins may have leaked resources of a pod whose setup failed", "pod", h.Namespace+"/"+h.Name, "error", err)
	}
}

// release tells each plugin that the pod goes, the last one first. One that fails keeps no other from it, and one that was uninstalled is not missed.
func (c *Chain) release(ctx context.Context, h handed) error {
	list, err := libcni.NetworkConfFromBytes(h.List)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	list.Plugins = slices.DeleteFunc(list.Plugins, func(p *libcni.PluginConfig) bool {
		_, err := os.Stat(filepath.Join(c.cfg.BinDir, p.Network.Type))
		return errors.Is(err, fs.ErrNotExist)
	})
	runtime := h.runtime(c.namespace(h.UID))
	if !isNamespace(runtime.NetNS) {
		runtime.NetNS = "" // as the specification wants it after a reboot
	}
	if c.plugins.DelNetworkList(ctx, list, runtime) == nil {
		return nil
	}
	var failed []error
	for _, plugin := range slices.Backward(list.Plugins) {
		alone := *list
		alone.Plugins = []*libcni.PluginConfig{plugin}
		failed = append(failed, c.plugins.DelNetworkList(ctx, &alone, runtime))
	}
	return errors.Join(failed...)
}

// Delete tells the plugins that were called for a pod that it goes. Unknown UID: nil.
func (c *Chain) Delete(ctx context.Context, uid string) error {
	h, found := c.find(uid)
	if !found {
		return nil
	}
	if h.List != nil {
		if err := c.release(ctx, h); err != nil {
			if h.failures++; h.failures < releaseTries {
				return errors.Join(fmt.Errorf("CNI plugins: %w", err), c.note(h))
			}
			c.cfg.Log.Warn("CNI plugins keep failing to delete a pod; giving up", "pod", h.Namespace+"/"+h.Name, "error", err)
		}
	}
	return c.forget(uid)
}

func (c *Chain) forget(uid string) error {
	if err := errors.Join(hideNamespace(c.namespace(uid)), remove(c.result(uid)), remove(c.record(uid))); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pods, uid)
	return nil
}

func (c *Chain) namespace(uid string) string { return filepath.Join(c.cfg.NamespaceDir, "cni-"+uid) }

func remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
