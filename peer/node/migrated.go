package node

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/localvolume"
)

// migrations has the earlier volumes of each bound volume whose migration has finished.
type migrations map[string][]string

func (m migrations) follow(pv *corev1.PersistentVolume, gone bool) {
	if !gone && pv.Status.Phase == corev1.VolumeBound && pv.Labels[localvolume.MigrationLabel] == "" {
		m[pv.Name] = localvolume.Predecessors(pv)
	} else {
		delete(m, pv.Name)
	}
}

// leftovers returns the earlier volumes that this node has, and that no claim has got again, sorted.
func (m migrations) leftovers(has func(name string) bool, bound boundVolumes) []string {
	names := slices.Concat(slices.Collect(maps.Values(m))...)
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return bound[name] != nil || !has(name) })
}
