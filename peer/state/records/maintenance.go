package records

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/visitors"
	"shoal/peer/wire/storekey"
	"shoal/placement/departure"
)

// CordonAnnotation is on a Node that was cordoned for its maintenance. The meta leader uncordons such a Node once it has no maintenance record.
const CordonAnnotation = "shoal.io/cordoned-for-maintenance"

// IsMarkedForMaintenance reports whether a maintenance has cordoned or withdrawn a Node.
func IsMarkedForMaintenance(node *corev1.Node) bool {
	_, cordoned := node.Annotations[CordonAnnotation]
	_, withdrawn := node.Annotations[visitors.WithdrawnAnnotation]
	return cordoned || withdrawn
}

// RevertMaintenance removes those marks, and reports whether there were any. A cordon from before the maintenance stays.
func RevertMaintenance(node *corev1.Node) bool {
	marked := IsMarkedForMaintenance(node)
	if _, cordoned := node.Annotations[CordonAnnotation]; cordoned {
		node.Spec.Unschedulable = false
	}
	delete(node.Annotations, CordonAnnotation)
	delete(node.Annotations, visitors.WithdrawnAnnotation)
	return marked
}

// Maintenance records a planned reboot or departure. It expires, so an abandoned operation is reverted automatically.
type Maintenance struct {
	Node  string         `json:"node"`
	Kind  departure.Kind `json:"kind" merge:"key"`
	Since time.Time      `json:"since" merge:"key"`
	Until time.Time      `json:"until"`
	// BootID is the Node's boot ID before a reboot. The reboot is complete when the Node is ready with another one.
	BootID string `json:"bootID,omitempty"`
}

// ErrRemoved says that a peer is no longer a member of the cluster.
var ErrRemoved = errors.New("the peer was removed from the cluster")

// HoldMaintenance creates a peer's maintenance record, or extends one of the same kind. It sets Since and Until.
//
// Before it creates a record it calls check, unless that is nil, with all records by peer ID. No other record is created between that call and the
// write, so two hosts cannot both go on the assumption that the other stays. Errors: those of check, and ErrRemoved.
func (r *Records) HoldMaintenance(ctx context.Context, peerID string, want Maintenance, lasts time.Duration,
	check func(map[string]Maintenance) error) error {
	for {
		tx, err := r.planMaintenance(ctx, peerID, want, lasts, check)
		if err != nil {
			return err
		}
		if result, err := r.propose(ctx, tx); err != nil || result.OK {
			return err
		}
	}
}

func (r *Records) planMaintenance(ctx context.Context, peerID string, want Maintenance, lasts time.Duration,
	check func(map[string]Maintenance) error) (tx store.Transaction, err error) {
	for _, key := range []string{storekey.Revoked + peerID, storekey.LastMaintenance} {
		kv, found, err := r.get(ctx, key, consensus.Linearizable)
		if err != nil {
			return tx, err
		}
		if found && strings.HasPrefix(key, storekey.Revoked) {
			return tx, ErrRemoved
		}
		tx.Conditions = append(tx.Conditions, store.Condition{Key: key, Revision: kv.Mod})
	}
	was, err := r.read(ctx, storekey.Maintenance+peerID, consensus.Linearizable, new(Maintenance))
	if err != nil {
		return tx, err
	}
	tx.Conditions = append(tx.Conditions, store.Condition{Key: was.key, Revision: was.revision})
	all, err := r.maintenances(ctx, consensus.Linearizable)
	if err != nil {
		return tx, err
	}
	held, extends := all[peerID]
	if !extends || held.Kind != want.Kind {
		if check != nil {
			if err := check(all); err != nil {
				return tx, err
			}
		}
		held = want
		held.Since = r.now()
		tx.Ops = append(tx.Ops, store.Op{Key: storekey.LastMaintenance, Value: fmt.Appendf(nil, "%s after %d", peerID, tx.Conditions[1].Revision)})
	}
	if until := r.now().Add(lasts); until.After(held.Until) {
		held.Until = until
	}
	value, err := was.unknown.Marshal(held)
	tx.Ops = append(tx.Ops, store.Op{Key: was.key, Value: value, Expires: held.Until.UnixMilli()})
	return tx, err
}

// EndMaintenance deletes a peer's maintenance record and its leaving mark.
func (r *Records) EndMaintenance(ctx context.Context, peerID string) error {
	return r.write(ctx, store.Op{Key: storekey.Maintenance + peerID, Delete: true}, store.Op{Key: storekey.Leaving + peerID, Delete: true})
}

// EndReboot deletes the record of a reboot that began under a boot ID, and no later record of the peer.
func (r *Records) EndReboot(ctx context.Context, peerID, bootID string) error {
	var held Maintenance
	was, err := r.read(ctx, storekey.Maintenance+peerID, consensus.Local, &held)
	if err != nil || held.Kind != departure.Reboot || held.BootID != bootID {
		return err
	}
	_, err = r.replace(ctx, was, nil)
	return err
}

// Maintenances are the records that have not expired, by peer ID.
func (r *Records) Maintenances(ctx context.Context) (map[string]Maintenance, error) {
	return r.maintenances(ctx, consensus.Local)
}

func (r *Records) maintenances(ctx context.Context, level consensus.ReadLevel) (map[string]Maintenance, error) {
	return readAll[Maintenance](ctx, r, storekey.Maintenance, level)
}

// LeavingLasts is how long a leaving mark is valid without renewal.
const LeavingLasts = storekey.LeavingLifetime

// MarkLeaving makes a peer give up its shard replicas and leaderships for LeavingLasts. It is the last stage of a maintenance of kind Leave.
func (r *Records) MarkLeaving(ctx context.Context, peerID, name string) error {
	return r.write(ctx, store.Op{Key: storekey.Leaving + peerID, Value: []byte(name)})
}

// MarkedLeaving are the peers that give up their shard replicas, by peer ID.
func (r *Records) MarkedLeaving(ctx context.Context) (map[string]bool, error) {
	return r.marked(ctx, storekey.Leaving)
}

// Leaving are the peers that are at any stage of leaving, by peer ID.
func (r *Records) Leaving(ctx context.Context) (map[string]bool, error) {
	marked, err := r.MarkedLeaving(ctx)
	if err != nil {
		return nil, err
	}
	all, err := r.Maintenances(ctx)
	maps.DeleteFunc(all, func(_ string, m Maintenance) bool { return m.Kind != departure.Leave })
	for id := range all {
		marked[id] = true
	}
	return marked, err
}

// FollowLeaving calls changed at the start and whenever Leaving or Maintenances may return something else, until ctx is canceled. The calls may be
// concurrent.
func (r *Records) FollowLeaving(ctx context.Context, changed func()) {
	var following sync.WaitGroup
	for _, prefix := range []string{storekey.Leaving, storekey.Maintenance} {
		following.Go(func() { r.follow(ctx, prefix, changed) })
	}
	following.Wait()
}
