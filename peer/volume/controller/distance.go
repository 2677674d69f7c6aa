package controller

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"shoal/placement/replvol"
)

// wantsNear reads nearReplicas from a volume's classes. The volume's record does not have it.
func (p *pass) wantsNear(pv *corev1.PersistentVolume, class *storagev1.StorageClass) bool {
	wanted := parameters{copies: maxCopies}
	if class != nil {
		_ = wanted.readClass(class) // an invalid class has provisioned no volume
	}
	if attributes, err := p.attributes.Get(ptr.Deref(pv.Spec.VolumeAttributesClassName, "")); err == nil {
		_ = wanted.read(attributes.Parameters, true) // modify has reported an error on the claim
	}
	return wanted.nearReplicas
}

// keepNear lowers the rank of the hosts that are far from the volume's pod, or without a pod from a replica that is in sync.
func (p *pass) keepNear(v *replvol.Volume) {
	anchor := v.UsedOn
	for _, c := range v.Copies {
		if anchor == "" && c.InSync {
			anchor = c.Host
		}
	}
	rank := v.Rank
	v.Near = true
	v.Rank = func(host string) replvol.Rank {
		if anchor != "" && p.Apart(anchor, host) > 0 {
			return rank(host).Far()
		}
		return rank(host)
	}
}

// distanceCost returns a suffix for a claim's health message if its writes wait for a far replica, and "" otherwise.
func (p *pass) distanceCost(r *replvol.Record) string {
	holder := r.Holder(p.alive)
	if holder == nil {
		return ""
	}
	farthest := holder
	for i := range r.Members {
		if m := &r.Members[i]; m.InSync && m.Usable() && p.alive(m) && p.Apart(holder.Host, m.Host) > p.Apart(holder.Host, farthest.Host) {
			farthest = m
		}
	}
	if farthest == holder {
		return ""
	}
	return fmt.Sprintf("; the replica on %s is far from %s, so each fsync takes at least %s (see `peer help replicated-volumes far-replicas`)",
		farthest.Node, holder.Node, p.Apart(holder.Host, farthest.Host))
}
