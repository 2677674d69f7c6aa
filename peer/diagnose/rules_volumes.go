package diagnose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/health/alerts"
	"shoal/peer/volume/reclaim"
)

func restoreCommand(node string) string {
	return "peer backup restore-volume --node " + node + " LOCATION --key-file KEY"
}

// lostWithNode finds a claim whose local volume is on a node that has left the cluster.
func (e *evaluation) lostWithNode(claim *corev1.PersistentVolumeClaim) *finding {
	pv := lookup[*corev1.PersistentVolume](e.content, Ref{Kind: "PersistentVolume", Name: claim.Spec.VolumeName})
	if pv == nil || pv.Spec.Local == nil {
		return nil
	}
	node := reclaim.NodeOf(pv)
	labelled := slices.ContainsFunc(all[*corev1.Node](e.content), func(n *corev1.Node) bool { return n.Labels[corev1.LabelHostname] == node })
	if node == "" || labelled || !e.absent(Ref{Kind: kindNode, Name: node}) {
		return nil
	}
	return newFinding(alerts.VolumeUnavailable, refOf(kindClaim, claim), "VolumeNodeGone", "has lost its data with node "+node).explained(
		"Its local volume is a directory of "+node+", which is not in the cluster any more.",
		"Join that host again with its volumes, or restore them from a backup: "+restoreCommand(node)+
			". Only if the data is lost for good, delete the claim to start empty.")
}

// localData names the claims whose data only a node has.
func (e *evaluation) localData(node string) string {
	const named = 5
	var claims []string
	for _, pv := range all[*corev1.PersistentVolume](e.content) {
		if ref := pv.Spec.ClaimRef; pv.Spec.Local != nil && ref != nil && pv.Status.Phase == corev1.VolumeBound && reclaim.NodeOf(pv) == node {
			claims = append(claims, ref.Namespace+"/"+ref.Name)
		}
	}
	if len(claims) == 0 {
		return ""
	}
	if slices.Sort(claims); len(claims) > named {
		claims = append(claims[:named], "others")
	}
	return "Only this node has the data of " + join(claims) + ". If you delete the node, restore that data afterwards: " + restoreCommand(node) + "."
}
