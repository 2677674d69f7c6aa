package api

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/internal/rules/networks"
)

// networkSeniorityName is the name of the admission plugin.
const networkSeniorityName = "NetworkSeniority"

// networkSeniority records when a Service began to offer each name on a shared network. The older offer keeps a name, so no user may set that time.
type networkSeniority struct{ *admission.Handler }

func newNetworkSeniority() networkSeniority {
	return networkSeniority{admission.NewHandler(admission.Create, admission.Update)}
}

// Admit implements admission.MutationInterface. It covers the subresource status too, which can change a Service's metadata.
func (networkSeniority) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	service, is := a.GetObject().(*core.Service)
	if !is {
		return nil
	}
	var old *corev1.Service
	if before, exists := a.GetOldObject().(*core.Service); exists && before != nil && before.UID != "" {
		old = &corev1.Service{ObjectMeta: before.ObjectMeta}
	}
	next := &corev1.Service{ObjectMeta: service.ObjectMeta}
	next.Namespace = a.GetNamespace()
	networks.Stamp(next, old, time.Now())
	service.Annotations = next.Annotations
	return nil
}
