package services

import (
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Empty reports whether the batch changes nothing.
func (b *Batch) Empty() bool {
	return !b.Full && len(b.Services)+len(b.RemovedServices)+len(b.Slices)+len(b.RemovedSlices) == 0
}

// Touched lists the Services that the batch is about, or whose endpoints it is about.
func (b *Batch) Touched() []types.NamespacedName {
	touched := slices.Clone(b.RemovedServices)
	for _, s := range b.Services {
		touched = append(touched, keyOf(s))
	}
	for _, s := range b.Slices {
		touched = append(touched, types.NamespacedName{Namespace: s.Namespace, Name: s.Labels[discoveryv1.LabelServiceName]})
	}
	return touched
}

func keyOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}
