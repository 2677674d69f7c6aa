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

// BuiltIn is a driver that runs in this process. It does not register, and keeps working if its CSIDriver object is changed or deleted.
type BuiltIn struct {
	Object *storagev1.CSIDriver
	Node   rpc.NodeServer
}

// Unstaged is the code with which a built-in driver fails NodePublishVolume if the volume must be staged again.
const Unstaged = codes.FailedPrecondition

// inProcessConn is a gRPC connection that calls the server's handlers directly.
type inProcessConn struct{ server rpc.NodeServer }

// Invoke implements grpc.ClientConnInterface.
func (d inProcessConn) Invoke(ctx context.Context, method string, request, reply any, _ ...grpc.CallOption) error {
	for _, m := range rpc.Node_ServiceDesc.Methods {
		if m.MethodName != path.Base(method) {
			continue
		}
		response, err := m.Handler(d.server, ctx, func(into any) error {
			proto.Merge(into.(proto.Message), request.(proto.Message))
			return nil
		}, nil)
		if err == nil {
			proto.Merge(reply.(proto.Message), response.(proto.Message))
		}
		return err
	}
	return status.Error(codes.Unimplemented, method)
}

// NewStream implements grpc.ClientConnInterface. The CSI node service has no streaming calls.
func (inProcessConn) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, method)
}
