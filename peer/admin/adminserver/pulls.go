package adminserver

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/adminapi"
)

// pullTimeout ends a pull from a registry that has stopped responding.
const pullTimeout = 30 * time.Minute

// PullImages implements adminapi.PullCalls.
func (p *Peer) PullImages(ctx context.Context, request adminapi.ImagePull) error {
	serving, err := p.serving()
	if err != nil {
		return err
	}
	member, known := p.membersByName()[request.Node]
	if !known || request.Pod == nil {
		return fmt.Errorf("the request needs a pod and a node of the cluster, not %q", request.Node)
	}
	node, err := serving.Client.CoreV1().Nodes().Get(ctx, request.Node, metav1.GetOptions{})
	if err != nil || guest.Is(node) { // a guest must not see a pod that it may never get
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	pull := noderpc.PullRequest{Pod: *request.Pod, DryRun: request.DryRun}
	if member.PeerID == p.Self.ID {
		return serving.Node.Pull(ctx, pull)
	}
	return p.Calls.Post(ctx, member.PeerID, noderpc.PullPath, pull, &struct{}{})
}
