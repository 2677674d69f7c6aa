package heartbeat

import (
	"context"
	"log/slog"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/consensus"
	"shoal/internal/order"
	"shoal/peer/liveness/lease"
	"shoal/peer/transport/noderpc"
)

// duration is the leaseDurationSeconds of the Lease objects: how long after its last renewal a node is considered alive.
const duration = 2 * time.Second

// Reader reads the meta leader's table, locally or by RPC.
type Reader struct {
	Host   *consensus.Host
	Calls  *noderpc.Client
	PeerID string
	Table  *Table
	Log    *slog.Logger
}

// Leases returns the Lease objects of kube-node-lease. They are not stored, but generated at each read.
func (r *Reader) Leases() []coordinationv1.Lease {
	ctx, cancel := context.WithTimeout(context.Background(), lease.RenewTimeout)
	defer cancel()
	times, err := r.times(ctx)
	if err != nil {
		r.Log.Debug("the leases could not be read", "error", err)
		return nil
	}
	seconds := int32(duration / time.Second)
	var leases []coordinationv1.Lease
	for node, renewed := range times {
		leases = append(leases, coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Namespace: corev1.NamespaceNodeLease, Name: node},
			Spec: coordinationv1.LeaseSpec{
				HolderIdentity: &node, LeaseDurationSeconds: &seconds, RenewTime: &metav1.MicroTime{Time: renewed},
			},
		})
	}
	order.Distinct(leases, func(a, b *coordinationv1.Lease) int { return strings.Compare(a.Name, b.Name) })
	return leases
}

func (r *Reader) times(ctx context.Context) (map[string]time.Time, error) {
	status, err := r.Host.Where(ctx, consensus.MetaShard)
	if err != nil {
		return nil, err
	}
	if status.Leader == r.PeerID {
		return r.Table.Times(), nil
	}
	var times map[string]time.Time
	err = r.Calls.Post(ctx, status.Leader, timesPath, struct{}{}, &times)
	return times, err
}
