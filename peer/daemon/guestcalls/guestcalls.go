// Package guestcalls serves the narrow calls: operations that a guest needs and that a node's role does not allow. The peer acts with all
// permissions, so every call identifies the guest by its certificate, and validates or rebuilds whatever the request names.
package guestcalls

import (
	"context"
	"errors"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/consensus"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// Pods finds the pods for which a guest may use claims.
type Pods interface {
	Pods(ctx context.Context, node, namespace string) ([]*corev1.Pod, error)
}

// Server is a full peer's side of the calls.
type Server struct {
	// Client has all permissions.
	Client  kubernetes.Interface
	Records *records.Records
	Pods    Pods
	Events  record.EventRecorder
	// Now is the cluster clock.
	Now func() time.Time
}

// Handle registers the calls.
func (s *Server) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+noderpc.GuestNodePath, Call(s.Records, s.writeNode))
	mux.Handle("POST "+noderpc.GuestRestartingPath, Call(s.Records, s.restarting))
	mux.Handle("POST "+noderpc.GuestAnnouncementPath, Call(s.Records, s.announcement))
	mux.Handle("POST "+noderpc.GuestWithdrawalPath, Call(s.Records, s.withdraw))
	mux.Handle("POST "+noderpc.GuestClaimPath, Call(s.Records, s.claim))
	mux.Handle("POST "+noderpc.GuestVolumePath, Call(s.Records, s.createVolume))
	mux.Handle("POST "+noderpc.GuestReclaimPath, Call(s.Records, s.reclaim))
	mux.Handle("POST "+noderpc.GuestLossPath, Call(s.Records, s.loss))
}

// callTimeout bounds a call while a shard has no quorum.
const callTimeout = 10 * time.Second

// Call serves one narrow call to registered guests. It reads the record linearizably: a guest that was just removed must not re-create its Node.
func Call[In, Out any](r *records.Records, handle func(context.Context, pki.PeerRecord, In) (Out, error)) http.Handler {
	return noderpc.Handler(func(request *http.Request, in In) (none Out, err error) {
		ctx, cancel := context.WithTimeout(request.Context(), callTimeout)
		defer cancel()
		caller, found, err := r.Guest(ctx, transport.Caller(request), consensus.Linearizable)
		if err != nil {
			return none, err
		}
		if !found {
			return none, errors.New("the caller is not a guest of this cluster")
		}
		return handle(ctx, caller, in)
	})
}

func (s *Server) restarting(ctx context.Context, caller pki.PeerRecord, _ noderpc.GuestRestarting) (struct{}, error) {
	return struct{}{}, s.Records.MarkRestarting(ctx, caller.Name)
}

func (s *Server) announcement(ctx context.Context, caller pki.PeerRecord, _ struct{}) (noderpc.GuestAnnouncement, error) {
	revision, err := s.Records.RestartRevision(ctx, caller.Name)
	return noderpc.GuestAnnouncement{Revision: revision}, err
}

func (s *Server) withdraw(ctx context.Context, caller pki.PeerRecord, in noderpc.GuestAnnouncement) (struct{}, error) {
	return struct{}{}, s.Records.ClearRestarting(ctx, caller.Name, in.Revision)
}
