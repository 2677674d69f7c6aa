package diagnose

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/moves"
	"shoal/peer/health/alerts"
	"shoal/placement"
)

// moveProblems are what migrations, reboots and removals have left unfinished.
func (e *evaluation) moveProblems() (found []*finding) {
	for _, pv := range all[*corev1.PersistentVolume](e.content) {
		if migration := moves.MigrationTo(pv); migration != nil {
			found = append(found, e.migration(pv, migration))
		}
	}
	for _, node := range all[*corev1.Node](e.content) {
		found = append(found, e.disruption(node))
	}
	return found
}

func (e *evaluation) migration(target *corev1.PersistentVolume, m *moves.Migration) *finding {
	claim := Ref{Kind: kindClaim, Namespace: target.Spec.ClaimRef.Namespace, Name: target.Spec.ClaimRef.Name}
	command := "`peer volume migrate " + claim.Namespace + "/" + claim.Name
	f := newFinding(alerts.ObjectStuck, claim, "MigrationUnfinished", "has an unfinished migration from "+m.Source.Node+" to "+m.Target.Node)
	f.Since = cmp.Or(m.Since, target.CreationTimestamp.Time)
	f.Transient = e.At.Sub(f.Since) < settle
	switch {
	case m.Set == "":
		f.explained("A peer of version 0.5 began it, or it was restored from a backup. In that case "+target.Name+" may have newer data.",
			"Unless it still runs, repeat its command, or roll back with "+command+" --abort`.")
	case m.Phase == moves.Copying: // the cluster rolls it back if its peer dies
		f.Transient = true
	case e.unreachable(m.Target.Node) && m.Phase == moves.Switched:
		f.explained("A pod may have written on "+m.Target.Node+", which is unreachable. The old volume "+m.Source.Volume+" is kept.",
			"Bring that node back. If it is gone for good, delete the node, and run "+command+" --abort`.")
	case m.Phase == moves.Switched:
		f.explained("The old volume "+m.Source.Volume+" is kept until the pods are ready on the new one.", "Repair the workload.")
	default:
		f.explained("The claim cannot be re-created yet. Both volumes are kept.", "To see the error, run "+command+" --yes`.")
	}
	return f
}

// disruption finds the workloads that a node's reboot or removal has stopped, and that have not recovered.
func (e *evaluation) disruption(node *corev1.Node) *finding {
	var down []string
	for _, before := range moves.DisruptedBy(node) {
		for _, w := range e.workloads {
			if w.Namespace != before.Namespace || moves.WorkloadName(w.Kind, w.Namespace, w.Name) != before.Workload {
				continue
			}
			ready := slices.DeleteFunc(slices.Clone(w.pods), func(pod *corev1.Pod) bool { return !placement.Active(pod) || !placement.Ready(pod) })
			if f := e.workload(w); f != nil && !f.Transient && len(ready) < before.Ready {
				down = append(down, w.Label())
			}
		}
	}
	if len(down) == 0 || node.Spec.Unschedulable { // the maintenance goes on
		return nil
	}
	return newFinding(alerts.ObjectStuck, refOf(kindNode, node), "MaintenanceUnfinished", "has left "+join(down)+" short of pods since its maintenance").
		explained("Further reboots and removals wait for that.", "Repair the workload, or repeat the command with --allow outage.")
}
