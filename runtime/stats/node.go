// Package stats measures a node's capacity and pressure, and the usage of the node and its pods, for the Node object, the summary
// API and the resource metrics.
package stats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/kernelfile"
	"shoal/internal/rules/imagename"
	"shoal/runtime/engine"
)

// DefaultMaxPods is a node's default pod limit.
const DefaultMaxPods = 110

// KubeletVersion is the Kubernetes version whose kubelet API and behaviour this node has.
const KubeletVersion = "v1.37.3"

// Engine is the part of a container runtime that this package needs.
type Engine interface {
	Stats(ctx context.Context) ([]engine.PodStats, error)
	Usage(ctx context.Context) ([]engine.PodStats, error) // like Stats, but only CPU time, working sets and disk I/O
	Details(podUID, containerID string) (engine.Details, error)
	Info(ctx context.Context) (engine.Info, error)
	ListImages(ctx context.Context) ([]engine.Image, error)
	MemoryRoom() (engine.MemoryRoom, error)
	PIDLimit() engine.PIDLimit
}

// HostConfig of a Host.
type HostConfig struct {
	Engine    Engine
	NodeName  string
	DataDir   string              // on the file system that emptyDirs and logs use
	MaxPods   int64               // 0 = DefaultMaxPods
	Reserved  corev1.ResourceList // subtracted from capacity to give allocatable; memory has a default
	Proc, Sys string              // roots of these file systems; default /proc and /sys
	Etc       string              // default /etc
	Logger    *slog.Logger        // nil = slog.Default()
	// SmallReserve keeps the default memory reserve at 100 MiB, whatever the capacity.
	SmallReserve bool
	// Thresholds are those of ParseThresholds; nil means the defaults.
	Thresholds Thresholds
}

// Host measures a node's capacity, system information and pressure. Unlike Node, it needs no list of pods.
type Host struct {
	cfg      HostConfig
	log      *slog.Logger
	capacity corev1.ResourceList
	reserved corev1.ResourceList
	system   corev1.NodeSystemInfo
}

// Config gives a Node access to its pods.
type Config struct {
	Pods func() []*corev1.Pod
	// VolumeUsage and LogDir serve to measure a pod's disk usage; optional.
	VolumeUsage func(pod *corev1.Pod) map[string]engine.FSUsage
	LogDir      func(pod *corev1.Pod) string
	Placed      func(pod *corev1.Pod) []engine.PlacedVolume // where a pod's volumes are; optional
}

// Node measures one node with its pods.
type Node struct {
	*Host
	of      Config
	volumes gauges

	mu      sync.Mutex
	samples map[string]cpuSample

	useMu  sync.Mutex
	before sample // the last one, from which the next window begins
	use    Use

	day day
}

// OpenHost reads the host's capacity and system information, which are fixed while the node is up.
func OpenHost(cfg HostConfig) (*Host, error) {
	if cfg.Engine == nil || cfg.DataDir == "" {
		return nil, errors.New("stats: Engine and DataDir are needed")
	}
	cfg.Proc = orDefault(cfg.Proc, "/proc")
	cfg.Sys = orDefault(cfg.Sys, "/sys")
	cfg.Etc = orDefault(cfg.Etc, "/etc")
	if cfg.MaxPods == 0 {
		cfg.MaxPods = DefaultMaxPods
	}
	if cfg.Thresholds == nil {
		cfg.Thresholds, _ = ParseThresholds(nil) // the defaults are valid
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	h := &Host{cfg: cfg, log: cfg.Logger}
	var err error
	if h.capacity, err = h.readCapacity(); err != nil {
		return nil, fmt.Errorf("stats: %w", err)
	}
	if err := h.reserve(); err != nil {
		return nil, err
	}
	if h.system, err = h.readSystem(); err != nil {
		return nil, fmt.Errorf("stats: %w", err)
	}
	return h, nil
}

// New returns a Node that measures a host and its pods.
func New(host *Host, pods Config) *Node {
	return &Node{Host: host, of: pods, samples: map[string]cpuSample{}, volumes: gauges{measure: volumeStats}, day: day{pods: map[string]*podDay{}}}
}

func orDefault(v, d string) string {
	if v == "" {
		return d
	}
	return v
}

// Capacity returns the node's total resources.
func (h *Host) Capacity() corev1.ResourceList { return h.capacity.DeepCopy() }

// Allocatable returns the resources that pods may request in total. Preallocated huge pages do not count as memory.
func (h *Host) Allocatable() corev1.ResourceList {
	out := h.capacity.DeepCopy()
	take := func(name corev1.ResourceName, reserved resource.Quantity) {
		if have, ok := out[name]; ok {
			have.Sub(reserved)
			if have.Sign() < 0 {
				have = resource.Quantity{}
			}
			out[name] = have
		}
	}
	for name, reserved := range h.reserved {
		take(name, reserved)
	}
	for name, pages := range h.capacity {
		if strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) {
			take(corev1.ResourceMemory, pages)
		}
	}
	return out
}

func (h *Host) readCapacity() (corev1.ResourceList, error) {
	memory, err := h.memory()
	if err != nil {
		return nil, err
	}
	disk, err := statfs(h.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	out := corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewQuantity(int64(goruntime.NumCPU()), resource.DecimalSI),
		corev1.ResourceMemory:           *resource.NewQuantity(int64(memory.total), resource.BinarySI),
		corev1.ResourcePods:             *resource.NewQuantity(h.cfg.MaxPods, resource.DecimalSI),
		corev1.ResourceEphemeralStorage: *resource.NewQuantity(int64(disk.capacity), resource.BinarySI),
	}
	for size, pages := range hugePages(h.cfg.Sys) {
		name := corev1.ResourceName(corev1.ResourceHugePagesPrefix + resource.NewQuantity(size, resource.BinarySI).String())
		out[name] = *resource.NewQuantity(size*pages, resource.BinarySI)
	}
	return out, nil
}

// hugePages returns the number of pages by page size in bytes, for every size the kernel has.
func hugePages(sys string) map[int64]int64 {
	out := map[int64]int64{}
	dirs, err := filepath.Glob(filepath.Join(sys, "kernel/mm/hugepages/hugepages-*kB"))
	if err != nil {
		return out // only for a malformed pattern
	}
	for _, dir := range dirs {
		kb, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimPrefix(filepath.Base(dir), "hugepages-"), "kB"), 10, 64)
		if err != nil {
			continue
		}
		pages, err := strconv.ParseInt(readText(filepath.Join(dir, "nr_hugepages")), 10, 64)
		if err == nil {
			out[kb<<10] = pages
		}
	}
	return out
}

// SystemInfo returns the node's kernel, operating system and identity, and the runtime's current version.
func (h *Host) SystemInfo(ctx context.Context) corev1.NodeSystemInfo {
	out := h.system
	if info, err := h.cfg.Engine.Info(ctx); err == nil {
		out.ContainerRuntimeVersion = info.Name + "://" + strings.TrimPrefix(info.Version, "v")
	}
	return out
}

// BootID changes when the host reboots.
func (h *Host) BootID() string { return h.system.BootID }

// BootIDVariable replaces the kernel's boot ID, for a host that is a container and reboots without its kernel.
const BootIDVariable = "SHOAL_BOOT_ID"

func (h *Host) readSystem() (corev1.NodeSystemInfo, error) {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return corev1.NodeSystemInfo{}, fmt.Errorf("uname: %w", err)
	}
	out := corev1.NodeSystemInfo{
		MachineID:       readText(filepath.Join(h.cfg.Etc, "machine-id")),
		SystemUUID:      readText(filepath.Join(h.cfg.Sys, "class/dmi/id/product_uuid")),
		BootID:          cmp.Or(os.Getenv(BootIDVariable), readText(filepath.Join(h.cfg.Proc, "sys/kernel/random/boot_id"))),
		KernelVersion:   unix.ByteSliceToString(u.Release[:]),
		OSImage:         osImage(h.cfg.Etc),
		KubeletVersion:  KubeletVersion,
		OperatingSystem: goruntime.GOOS,
		Architecture:    goruntime.GOARCH,

		RunningInUserNamespace: new(userns.RunningInUserNS()),
	}
	if out.SystemUUID == "" {
		out.SystemUUID = out.MachineID
	}
	return out, nil
}

func osImage(etc string) string {
	for line := range strings.Lines(readText(filepath.Join(etc, "os-release"))) {
		if v, ok := strings.CutPrefix(strings.TrimSpace(line), "PRETTY_NAME="); ok {
			return strings.Trim(v, `"`)
		}
	}
	return "Linux"
}

// readText returns a small file's content without surrounding white space, or "" if the file cannot be read.
func readText(path string) (text string) {
	_ = kernelfile.Read(path, func(content []byte) error {
		text = strings.TrimSpace(string(content))
		return nil
	})
	return text
}

// Images lists the largest images for the Node object, at most most of them. The volumes are those of all images.
func (h *Host) Images(ctx context.Context, most int) ([]corev1.ContainerImage, imagename.Volumes, error) {
	images, err := h.cfg.Engine.ListImages(ctx)
	if err != nil {
		return nil, nil, err
	}
	volumes := imagename.Volumes{}
	for _, image := range images {
		for _, name := range image.Names {
			volumes.Add(name, image.Volumes)
		}
	}
	return largest(images, most), volumes, nil
}

// memory in bytes.
type memory struct{ total, available, free, inactiveFile, anon uint64 }

// memory returns the host's memory, or the limit and availability of the cgroups above the pods if their limit is lower.
func (h *Host) memory() (memory, error) {
	m, err := readMeminfo(h.cfg.Proc)
	if err != nil {
		return m, err
	}
	room, err := h.cfg.Engine.MemoryRoom()
	if err != nil || room.Limit == 0 || room.Limit >= m.total {
		return m, err
	}
	available := min(m.available, room.Available)
	return memory{total: room.Limit, available: available, free: available, anon: min(m.anon, room.Limit-available)}, nil
}

func readMeminfo(proc string) (memory, error) {
	data, err := os.ReadFile(filepath.Join(proc, "meminfo"))
	if err != nil {
		return memory{}, err
	}
	var m memory
	wanted := map[string]*uint64{
		"MemTotal": &m.total, "MemAvailable": &m.available, "MemFree": &m.free, "Inactive(file)": &m.inactiveFile, "AnonPages": &m.anon,
	}
	for line := range strings.Lines(string(data)) {
		name, amount, _ := strings.Cut(line, ":")
		if into, ok := wanted[name]; ok {
			kibibytes, _, _ := strings.Cut(strings.TrimSpace(amount), " ")
			if v, err := strconv.ParseUint(kibibytes, 10, 64); err == nil {
				*into = v << 10
			}
		}
	}
	if m.total == 0 {
		return m, fmt.Errorf("%s/meminfo has no MemTotal", proc)
	}
	return m, nil
}

// usage and workingSet as the summary API means them.
func (m memory) usage() uint64 { return m.total - m.free }

func (m memory) workingSet() uint64 {
	if m.usage() < m.inactiveFile {
		return 0
	}
	return m.usage() - m.inactiveFile
}

// disk in bytes and inodes.
type disk struct{ capacity, available, inodes, inodesFree uint64 }

func statfs(path string) (disk, error) {
	var s unix.Statfs_t
	for { // for a directory that does not exist yet, use its nearest ancestor
		err := unix.Statfs(path, &s)
		if err == nil {
			break
		}
		if !errors.Is(err, unix.ENOENT) || path == "/" || path == "." {
			return disk{}, fmt.Errorf("statfs %s: %w", path, err)
		}
		path = filepath.Dir(path)
	}
	block := uint64(s.Bsize)
	return disk{capacity: s.Blocks * block, available: s.Bavail * block, inodes: s.Files, inodesFree: s.Ffree}, nil
}

// cpuNanos returns the CPU time that the node has used since boot.
func cpuNanos(proc string) (uint64, error) {
	line, _, _ := strings.Cut(readText(filepath.Join(proc, "stat")), "\n")
	f := strings.Fields(line)
	if len(f) < 9 || f[0] != "cpu" {
		return 0, fmt.Errorf("%s/stat begins with %q", proc, line)
	}
	var ticks uint64
	for i, text := range f[1:9] { // user nice system idle iowait irq softirq steal
		v, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s/stat: %w", proc, err)
		}
		if i != 3 && i != 4 {
			ticks += v
		}
	}
	const nanosPerTick = uint64(time.Second) / 100 // USER_HZ is 100 on every Linux architecture that Go supports
	return ticks * nanosPerTick, nil
}

// bootTime of the node.
func bootTime(proc string) time.Time {
	for line := range strings.Lines(readText(filepath.Join(proc, "stat"))) {
		if text, ok := strings.CutPrefix(line, "btime "); ok {
			if s, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64); err == nil {
				return time.Unix(s, 0)
			}
		}
	}
	return time.Time{}
}
