package api

import (
	"context"
	"net/netip"

	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission"
	apiwarning "k8s.io/apiserver/pkg/warning"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/internal/warning"
)

// externalAddressesName is the name of the admission plugin.
const externalAddressesName = "ExternalAddresses"

// externalAddresses warns about a Service's external IPs that have no effect because they are in the pod or Service CIDR (package vip). It
// does not refuse them, because existing objects could then no longer be updated.
type externalAddresses struct {
	*admission.Handler
	config *Config
}

func newExternalAddresses(config *Config) *externalAddresses {
	return &externalAddresses{Handler: admission.NewHandler(admission.Create, admission.Update), config: config}
}

// Validate implements admission.ValidationInterface.
func (e *externalAddresses) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	service, is := a.GetObject().(*core.Service)
	if !is || a.GetSubresource() != "" {
		return nil
	}
	for i, text := range service.Spec.ExternalIPs { //nolint:staticcheck // upstream advises against it, and has it
		address, err := netip.ParseAddr(text)
		if err != nil {
			continue // validation reports it
		}
		for what, ranges := range map[string][]netip.Prefix{
			"Services": {e.config.ServiceCIDR, e.config.SecondServiceCIDR}, "pods": e.config.PodCIDRs,
		} {
			for _, one := range ranges {
				if one.Contains(address) {
					apiwarning.AddWarning(ctx, "",
						warning.Unavailable.Textf("%s: %s is in the cluster's own CIDR %s for %s, so it is not routed to this Service",
							field.NewPath("spec", "externalIPs").Index(i), text, one, what))
				}
			}
		}
	}
	return nil
}
