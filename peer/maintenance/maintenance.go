package maintenance

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"shoal/internal/rules/visitors"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/placement/departure"
)

var _ adminapi.MaintenanceCalls = Service{}

// StartMaintenance implements adminapi.MaintenanceCalls.
func (s Service) StartMaintenance(ctx context.Context, request adminapi.MaintenanceRequest) error {
	if request.Kind != departure.Reboot && request.Kind != departure.Leave {
		return fmt.Errorf("the kind of a maintenance is reboot or leave, not %q", request.Kind)
	}
	if request.For <= 0 || request.For > adminapi.LongestMaintenance {
		return fmt.Errorf("a maintenance lasts longer than 0s and at most %s, not %s", adminapi.LongestMaintenance, request.For)
	}
	peer, err := s.peerNamed(ctx, request.Node)
	if err != nil {
		return err
	}
	return s.startMaintenance(ctx, peer, request)
}

func (s Service) startMaintenance(ctx context.Context, peer pki.PeerRecord, request adminapi.MaintenanceRequest) error {
	record := records.Maintenance{Node: peer.Name, Kind: request.Kind}
	if request.Kind == departure.Reboot {
		if err := s.changeNode(ctx, peer, func(node *corev1.Node) bool {
			record.BootID = node.Status.NodeInfo.BootID
			return false
		}); err != nil {
			return err
		}
	}
	err := s.Records.HoldMaintenance(ctx, peer.PeerID, record, request.For, func(all map[string]records.Maintenance) error {
		verdict, err := s.judgeDeparture(ctx, peer, request.Kind, all)
		if err != nil {
			return err
		}
		return verdict.Accept(request.Accept...).Err()
	})
	if err != nil || !request.Cordon {
		return err
	}
	var wait time.Duration
	if serving, err := s.Serving(); err == nil && !peer.Witness {
		if wait, err = s.withdrawal(ctx, serving.Client, peer.Name); err != nil {
			return fmt.Errorf("withdraw node %s: %w", peer.Name, err)
		}
	}
	return s.changeNode(ctx, peer, func(node *corev1.Node) bool {
		cordons := !node.Spec.Unschedulable
		if cordons {
			node.Spec.Unschedulable = true
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, records.CordonAnnotation, "true")
		}
		if wait > 0 {
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, visitors.WithdrawnAnnotation, s.Now().Add(wait).UTC().Format(time.RFC3339Nano))
		}
		return cordons || wait > 0
	})
}

// EndMaintenance implements adminapi.MaintenanceCalls.
func (s Service) EndMaintenance(ctx context.Context, node string) error {
	peer, err := s.peerNamed(ctx, node)
	if errors.Is(err, errNoSuchPeer) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.endMaintenance(ctx, peer)
}

func (s Service) endMaintenance(ctx context.Context, peer pki.PeerRecord) error {
	if err := s.Records.EndMaintenance(ctx, peer.PeerID); err != nil {
		return err
	}
	if owner, err := s.Records.Owner(ctx, peer.Name); err != nil || owner != peer.PeerID {
		return err // the Node of a removed peer stays cordoned
	}
	return s.changeNode(ctx, peer, records.RevertMaintenance)
}

// changeNode updates a peer's Node if change returns true. It does nothing if the peer has no Node.
func (s Service) changeNode(ctx context.Context, peer pki.PeerRecord, change func(*corev1.Node) bool) error {
	if peer.Witness {
		return nil
	}
	serving, err := s.Serving()
	if err != nil {
		return err
	}
	nodes := serving.Client.CoreV1().Nodes()
	err = retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		node, err := nodes.Get(ctx, peer.Name, metav1.GetOptions{})
		if err == nil && change(node) {
			_, err = nodes.Update(ctx, node, metav1.UpdateOptions{})
		}
		return err
	})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("node %s: %w", peer.Name, err)
	}
	return nil
}

const (
	// renewEvery is how often a removal in progress extends its records.
	renewEvery = records.LeavingLasts / 6
	// undoTimeout bounds the attempt to undo a removal at once. Afterwards its records expire.
	undoTimeout = 10 * time.Second
)

// removal is a peer's maintenance of kind Leave, while a command works on it.
type removal struct {
	Service
	peer pki.PeerRecord
	// accept lists the obstacles that the command deals with.
	accept []departure.Reason
	cordon bool

	marked atomic.Bool
}

// run checks that the peer may go, and calls work while it holds the maintenance. If work fails or is interrupted, the peer stays in the cluster:
// it is uncordoned, and gets replicas again. If this process dies instead, the same happens when the records expire.
func (r *removal) run(ctx context.Context, progress func(string), work func(context.Context) error) (err error) {
	verdict, err := r.CheckLeave(ctx, r.peer.Name, progress, r.accept...)
	if err != nil {
		return refusal(verdict, err)
	}
	for _, finding := range verdict.With(departure.Warn) {
		progress(warning.Relayed.Linef("%s", finding.Message))
	}
	defer func() {
		if err == nil {
			return
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
		defer cancel()
		if err := r.endMaintenance(ctx, r.peer); err != nil {
			r.Log.Warn("a failed removal is undone when its records expire", "node", r.peer.Name, "error", err)
		}
	}()
	request := adminapi.MaintenanceRequest{Kind: departure.Leave, For: records.LeavingLasts, Cordon: r.cordon, Accept: r.accept}
	if err := r.startMaintenance(ctx, r.peer, request); err != nil {
		return fmt.Errorf("%w; the peer stays in the cluster", err)
	}
	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	defer renewer.Wait()
	defer stop()
	renewer.Go(func() { r.renew(renewing) })
	return work(ctx)
}

// refusal completes the error of CheckLeave with the way to override it.
func refusal(verdict departure.Verdict, err error) error {
	switch {
	case len(verdict.About(departure.LastReplica).With(departure.Refuse)) > 0:
		return fmt.Errorf("%w; nothing was changed. To give the volume up, stop the peer and run `peer uninstall --allow data-loss`", err)
	case verdict.Err() != nil && verdict.Accept(departure.LocalClaim).Err() == nil:
		return fmt.Errorf("%w; nothing was changed. To leave without that data, add --allow data-loss", err)
	default:
		return fmt.Errorf("%w; nothing was changed", err)
	}
}

func (r *removal) renew(ctx context.Context) {
	for sleep.For(ctx, renewEvery) == nil {
		record := records.Maintenance{Node: r.peer.Name, Kind: departure.Leave}
		err := r.Records.HoldMaintenance(ctx, r.peer.PeerID, record, records.LeavingLasts, nil)
		if err == nil && r.marked.Load() {
			err = r.Records.MarkLeaving(ctx, r.peer.PeerID, r.peer.Name)
		}
		if errors.Is(err, records.ErrRemoved) {
			return
		}
		if err != nil && ctx.Err() == nil {
			r.Log.Warn("could not extend a maintenance record", "node", r.peer.Name, "error", err)
		}
	}
}

// releaseVotes lets other peers take over the peer's shard replicas.
func (r *removal) releaseVotes(ctx context.Context) error {
	r.marked.Store(true)
	return r.Records.MarkLeaving(ctx, r.peer.PeerID, r.peer.Name)
}
