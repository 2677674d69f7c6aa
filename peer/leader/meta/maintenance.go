package meta

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/state/records"
	"shoal/placement"
	"shoal/placement/departure"
)

// endMaintenances completes the reboots of nodes that have returned, and uncordons the nodes whose maintenance is complete or abandoned.
func (l *Leader) endMaintenances(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	// The view is older than the records, and a record is written before its cordon. So no cordon is seen without its record.
	all, err := l.Records.Maintenances(ctx)
	if err != nil {
		return // this peer has just lost its leadership
	}
	var failed error
	var changes []placement.Change
	for _, node := range l.view.Nodes() {
		peerID := node.Object.Annotations[records.PeerAnnotation]
		m, held := all[peerID]
		if held && hasRebooted(node.Object, m) && node.Ready() == corev1.ConditionTrue {
			failed = errors.Join(failed, l.Records.EndReboot(ctx, peerID, m.BootID))
		}
		// The Node of a removed peer stays cordoned until its successor takes it over.
		if records.IsMarkedForMaintenance(node.Object) && !held && l.Records.PeerName(peerID) != "" {
			changes = append(changes, uncordon(node.Object))
		}
	}
	if len(changes) > 0 {
		l.await(ctx, l.write(ctx, changes, time.Now()))
	}
	if failed != nil && ctx.Err() == nil {
		l.Log.Warn("could not update the maintenance records", "error", failed)
	}
}

func hasRebooted(node *corev1.Node, m records.Maintenance) bool {
	return m.Kind == departure.Reboot && m.BootID != "" && node.Status.NodeInfo.BootID != m.BootID
}

func uncordon(node *corev1.Node) placement.Change {
	want := node.DeepCopy()
	records.RevertMaintenance(want)
	return placement.Updating(placement.Update, node, want)
}
