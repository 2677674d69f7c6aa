package csi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"shoal/runtime/plugins"
)

// drivers tracks the CSI drivers that are registered on this node.
type drivers struct {
	registry *plugins.Registry
	builtIn  *BuiltIn

	mu         sync.Mutex
	registered map[string]driver
	changed    bool // a driver has registered since the last prune
	scanned    bool
}

// driver is what a CSI driver reported when it registered.
type driver struct {
	endpoint     string
	server       rpc.NodeServer // set only for the built-in driver
	info         *rpc.NodeGetInfoResponse
	capabilities map[rpc.NodeServiceCapability_RPC_Type]bool
}

// watch subscribes to the plugin registry. It calls changed after the first scan, and whenever a driver registers or disappears.
func (d *drivers) watch(changed func()) {
	d.registry.Use(plugins.Kind{Type: registration.CSIPlugin, Accept: d.accept, Changed: func() {
		if d.prune(d.registry.Names(registration.CSIPlugin)) {
			changed()
		}
	}})
}

// prune drops the drivers that are not in names, and reports whether the set of drivers has changed since the last call.
func (d *drivers) prune(names []string) (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := len(d.registered)
	maps.DeleteFunc(d.registered, func(name string, _ driver) bool { return !slices.Contains(names, name) })
	changed = d.changed || !d.scanned || len(d.registered) < before
	d.changed = false
	d.scanned = true
	return changed
}

// accept validates a plugin that registers, and records its node info and capabilities.
func (d *drivers) accept(ctx context.Context, plugin plugins.Plugin, versions []string) error {
	if !slices.ContainsFunc(versions, func(v string) bool { return strings.HasPrefix(strings.TrimPrefix(v, "v"), "1.") }) {
		return fmt.Errorf("the driver supports the CSI versions %s, but this node needs 1.x", strings.Join(versions, ", "))
	}
	entry := driver{endpoint: plugin.Endpoint}
	if err := entry.describe(ctx); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.registered[plugin.Name] = entry
	d.changed = true
	return nil
}

// describe calls NodeGetInfo and NodeGetCapabilities.
func (d *driver) describe(ctx context.Context) error {
	d.capabilities = map[rpc.NodeServiceCapability_RPC_Type]bool{}
	err := d.call(ctx, func(ctx context.Context, client rpc.NodeClient) (err error) {
		if d.info, err = client.NodeGetInfo(ctx, &rpc.NodeGetInfoRequest{}, grpc.WaitForReady(true)); err != nil {
			return err
		}
		response, err := client.NodeGetCapabilities(ctx, &rpc.NodeGetCapabilitiesRequest{})
		for _, capability := range response.GetCapabilities() {
			d.capabilities[capability.GetRpc().GetType()] = true
		}
		return err
	})
	if err == nil && d.info.NodeId == "" {
		err = errors.New("NodeGetInfo returned no node ID")
	}
	return err
}

// refresh stores a driver's new node info, and reports whether it has changed. It does nothing if the driver has disappeared meanwhile, or has
// registered with another endpoint.
func (d *drivers) refresh(name string, latest driver) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	before, exists := d.registered[name]
	if !exists || before.endpoint != latest.endpoint || proto.Equal(before.info, latest.info) {
		return false
	}
	d.registered[name] = latest
	return true
}

func (d *drivers) isBuiltIn(name string) bool {
	return d.builtIn != nil && d.builtIn.Object.Name == name
}

func (d *drivers) find(name string) (driver, error) {
	if d.isBuiltIn(name) {
		entry := driver{server: d.builtIn.Node}
		err := entry.describe(context.Background()) // an in-process call that does not block
		return entry, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	found, ok := d.registered[name]
	if !ok {
		return driver{}, fmt.Errorf("driver name %s not found in the list of registered CSI drivers", name)
	}
	return found, nil
}

func (d *drivers) all() (all []Description, known bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, entry := range d.registered {
		all = append(all, Description{
			Driver: name, NodeID: entry.info.NodeId, Topology: entry.info.GetAccessibleTopology().GetSegments(),
			MaxVolumes: entry.info.MaxVolumesPerNode,
		})
	}
	slices.SortFunc(all, byName)
	return all, d.scanned
}

func (d driver) stages() bool {
	return d.capabilities[rpc.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME]
}
func (d driver) expands() bool { return d.capabilities[rpc.NodeServiceCapability_RPC_EXPAND_VOLUME] }

// appliesFSGroup reports whether the driver itself applies a pod's fsGroup.
func (d driver) appliesFSGroup() bool {
	return d.capabilities[rpc.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP]
}

// hasPodModes reports whether the driver supports the access modes SINGLE_NODE_SINGLE_WRITER and SINGLE_NODE_MULTI_WRITER.
func (d driver) hasPodModes() bool {
	return d.capabilities[rpc.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER]
}

// call opens a connection for each call, because calls are rare and a driver may restart at any time.
func (d driver) call(ctx context.Context, send func(ctx context.Context, client rpc.NodeClient) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if d.server != nil {
		return send(ctx, rpc.NewNodeClient(inProcessConn{d.server}))
	}
	conn, err := plugins.Dial(d.endpoint)
	if err != nil {
		return err
	}
	defer conn.Close()
	return send(ctx, rpc.NewNodeClient(conn))
}

// do calls a method whose response is not needed.
func do[Request, Response any](
	ctx context.Context, d driver, method func(rpc.NodeClient, context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) error {
	return d.call(ctx, func(ctx context.Context, client rpc.NodeClient) error {
		_, err := method(client, ctx, request)
		return err
	})
}

// isFinal reports whether an error means that the driver has rejected the call, so that nothing needs to be undone. After any other error the
// operation may still be in progress.
func isFinal(err error) bool {
	response, ok := status.FromError(err)
	if !ok {
		return false
	}
	switch response.Code() {
	case codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.ResourceExhausted, codes.Aborted:
		return false
	default:
		return true
	}
}
