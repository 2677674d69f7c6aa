package csi

import (
	"context"
	"path"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	storagev1 "k8s.io/api/storage/v1"
)

// BuiltIn is a driver that is called in the process. It does not register, and works whatever has become of its object in the cluster.
type BuiltIn struct {
	Object *storagev1.CSIDriver
	Node   rpc.NodeServer
}

// Unstaged is what a built-in driver answers a publication with whose volume has to be staged anew.
const Unstaged = codes.FailedPrecondition

// direct is a connection to a server without a wire.
type direct struct{ server rpc.NodeServer }

// Invoke implements grpc.ClientConnInterface.
func (d direct) Invoke(ctx context.Context, method string, request, reply any, _ ...grpc.CallOption) error {
	for _, m := range rpc.Node_ServiceDesc.Methods {
		if m.MethodName != path.Base(method) {
			continue
		}
		answer, err := m.Handler(d.server, ctx, func(into any) error {
			proto.Merge(into.(proto.Message), request.(proto.Message))
			return nil
		}, nil)
		if err == nil {
			proto.Merge(reply.(proto.Message), answer.(proto.Message))
		}
		return err
	}
	return status.Error(codes.Unimplemented, method)
}

// NewStream implements grpc.ClientConnInterface. A node's service has none.
func (direct) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, method)
}
