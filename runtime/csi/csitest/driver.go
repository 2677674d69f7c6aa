// Package csitest is the node service of a CSI driver for tests. Its volumes are local directories.
package csitest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// Driver keeps each volume in a directory that is named after the volume's handle.
type Driver struct {
	rpc.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer
	// Kubelet is the kubelet directory. Volumes contains the volumes' directories.
	Kubelet, Volumes string
	Name             string
	Versions         []string // 1.0.0 if empty
	Topology         map[string]string
	MaxVolumes       int64
	Capabilities     []rpc.NodeServiceCapability_RPC_Type

	mu         sync.Mutex
	failures   map[string]error
	calls      []string
	last       *rpc.NodePublishVolumeRequest
	servers    []*grpc.Server
	registered chan *registration.RegistrationStatus
}

// Start serves the node service and the registration service, and returns the registration status that the node sends.
func (d *Driver) Start(ctx context.Context) (*registration.RegistrationStatus, error) {
	d.registered = make(chan *registration.RegistrationStatus, 1)
	serve := func(socket string, register func(*grpc.Server)) error {
		if err := errors.Join(os.MkdirAll(filepath.Dir(socket), 0o755), removeStale(socket)); err != nil {
			return err
		}
		listener, err := (&net.ListenConfig{}).Listen(ctx, "unix", socket)
		if err != nil {
			return err
		}
		server := grpc.NewServer()
		register(server)
		d.servers = append(d.servers, server)
		go func() { _ = server.Serve(listener) }()
		return nil
	}
	err := serve(d.endpoint(), func(s *grpc.Server) { rpc.RegisterNodeServer(s, d) })
	if err == nil {
		err = serve(filepath.Join(d.Kubelet, "plugins_registry", d.Name+"-reg.sock"), func(s *grpc.Server) { registration.RegisterRegistrationServer(s, d) })
	}
	if err != nil {
		return nil, err
	}
	select {
	case response := <-d.registered:
		return response, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func removeStale(socket string) error {
	if err := os.Remove(socket); err != nil && !os.IsNotExist(err) {
		return err
	}
	return nil
}

func (d *Driver) endpoint() string { return filepath.Join(d.Kubelet, "plugins", d.Name, "csi.sock") }

// Stop stops the servers, which removes their sockets.
func (d *Driver) Stop() {
	for _, server := range d.servers {
		server.Stop()
	}
	d.servers = nil
}

// Fail makes a call such as "Stage" return err. A nil err makes it succeed again.
func (d *Driver) Fail(call string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failures == nil {
		d.failures = map[string]error{}
	}
	d.failures[call] = err
}

// Calls returns and clears the calls so far, such as "Stage one, Publish one".
func (d *Driver) Calls() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := strings.Join(d.calls, ", ")
	d.calls = nil
	return all
}

// Published returns the latest NodePublishVolume request.
func (d *Driver) Published() *rpc.NodePublishVolumeRequest {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.last
}

func (d *Driver) record(call, handle string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls = append(d.calls, call+" "+handle)
	return d.failures[call]
}

// GetInfo implements registration.RegistrationServer.
func (d *Driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	versions := d.Versions
	if len(versions) == 0 {
		versions = []string{"1.0.0"}
	}
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: d.Name, Endpoint: d.endpoint(), SupportedVersions: versions}, nil
}

// NotifyRegistrationStatus implements registration.RegistrationServer.
func (d *Driver) NotifyRegistrationStatus(
	_ context.Context, response *registration.RegistrationStatus,
) (*registration.RegistrationStatusResponse, error) {
	select {
	case d.registered <- response:
	default:
	}
	return &registration.RegistrationStatusResponse{}, nil
}

// NodeGetInfo implements rpc.NodeServer.
func (d *Driver) NodeGetInfo(context.Context, *rpc.NodeGetInfoRequest) (*rpc.NodeGetInfoResponse, error) {
	return &rpc.NodeGetInfoResponse{NodeId: "here", MaxVolumesPerNode: d.MaxVolumes, AccessibleTopology: &rpc.Topology{Segments: d.Topology}}, nil
}

// NodeGetCapabilities implements rpc.NodeServer.
func (d *Driver) NodeGetCapabilities(context.Context, *rpc.NodeGetCapabilitiesRequest) (*rpc.NodeGetCapabilitiesResponse, error) {
	response := &rpc.NodeGetCapabilitiesResponse{}
	for _, capability := range d.Capabilities {
		kind := &rpc.NodeServiceCapability_Rpc{Rpc: &rpc.NodeServiceCapability_RPC{Type: capability}}
		response.Capabilities = append(response.Capabilities, &rpc.NodeServiceCapability{Type: kind})
	}
	return response, nil
}

// NodeStageVolume implements rpc.NodeServer.
func (d *Driver) NodeStageVolume(_ context.Context, r *rpc.NodeStageVolumeRequest) (*rpc.NodeStageVolumeResponse, error) {
	if err := d.record("Stage", r.VolumeId); err != nil {
		return nil, err
	}
	return &rpc.NodeStageVolumeResponse{}, d.bind(r.VolumeId, r.StagingTargetPath)
}

// NodeUnstageVolume implements rpc.NodeServer.
func (d *Driver) NodeUnstageVolume(_ context.Context, r *rpc.NodeUnstageVolumeRequest) (*rpc.NodeUnstageVolumeResponse, error) {
	if err := d.record("Unstage", r.VolumeId); err != nil {
		return nil, err
	}
	return &rpc.NodeUnstageVolumeResponse{}, unmount(r.StagingTargetPath)
}

// NodePublishVolume implements rpc.NodeServer.
func (d *Driver) NodePublishVolume(_ context.Context, r *rpc.NodePublishVolumeRequest) (*rpc.NodePublishVolumeResponse, error) {
	if err := d.record("Publish", r.VolumeId); err != nil {
		return nil, err
	}
	d.mu.Lock()
	d.last = r
	d.mu.Unlock()
	if slices.Contains(d.Capabilities, rpc.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME) && r.StagingTargetPath == "" &&
		r.VolumeContext["csi.storage.k8s.io/ephemeral"] != "true" {
		return nil, status.Error(codes.FailedPrecondition, "the volume is not staged")
	}
	return &rpc.NodePublishVolumeResponse{}, d.bind(r.VolumeId, r.TargetPath)
}

// NodeUnpublishVolume implements rpc.NodeServer.
func (d *Driver) NodeUnpublishVolume(_ context.Context, r *rpc.NodeUnpublishVolumeRequest) (*rpc.NodeUnpublishVolumeResponse, error) {
	if err := d.record("Unpublish", r.VolumeId); err != nil {
		return nil, err
	}
	return &rpc.NodeUnpublishVolumeResponse{}, errors.Join(unmount(r.TargetPath), removeStale(r.TargetPath))
}

// NodeExpandVolume implements rpc.NodeServer.
func (d *Driver) NodeExpandVolume(_ context.Context, r *rpc.NodeExpandVolumeRequest) (*rpc.NodeExpandVolumeResponse, error) {
	if err := d.record("Expand", fmt.Sprintf("%s to %d", r.VolumeId, r.CapacityRange.GetRequiredBytes())); err != nil {
		return nil, err
	}
	return &rpc.NodeExpandVolumeResponse{CapacityBytes: r.CapacityRange.GetRequiredBytes()}, nil
}

// bind mounts a volume's directory at target, unless it is mounted there already.
func (d *Driver) bind(handle, target string) error {
	dir := filepath.Join(d.Volumes, handle)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.MkdirAll(target, 0o755)); err != nil {
		return err
	}
	var a, b unix.Stat_t
	if err := errors.Join(unix.Stat(dir, &a), unix.Stat(target, &b)); err != nil || a.Ino == b.Ino && a.Dev == b.Dev {
		return err
	}
	return unix.Mount(dir, target, "", unix.MS_BIND, "")
}

func unmount(target string) error {
	if err := unix.Unmount(target, unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}
