package annotations

import (
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Annotations for Docker's names. HostGateway lists hostnames that a pod's /etc/hosts maps to the pod's node, separated by commas.
const (
	HostGateway = "shoal.io/host-gateway"
	// EndpointMode is DNSRoundRobin on a Service whose names resolve to its ready endpoints. Unlike clusterIP, it can change.
	EndpointMode  = "shoal.io/endpoint-mode"
	DNSRoundRobin = "dnsrr"
)

// GatewayNames reads [HostGateway].
func GatewayNames(annotations map[string]string) (names []string, err error) {
	entries, errs := list(annotations, HostGateway)
	for _, entry := range entries {
		if name := strings.ToLower(entry); dnsName.MatchString(name) {
			names = append(names, name)
		} else {
			errs = append(errs, fmt.Errorf("%s: %q is not a hostname", HostGateway, entry))
		}
	}
	return names, errors.Join(errs...)
}

// CheckDNS says, one problem a line, which of this file's annotations have no effect.
func CheckDNS(object runtime.Object) error {
	if s, ok := object.(*corev1.Service); ok && s.Annotations[EndpointMode] != "" && s.Annotations[EndpointMode] != DNSRoundRobin {
		return fmt.Errorf("%s: unknown value, use %s", EndpointMode, DNSRoundRobin)
	}
	w, ok := workloadOf(object)
	if !ok {
		return nil
	}
	_, err := GatewayNames(w.pod.Annotations)
	return errors.Join(err, w.misplaced(HostGateway))
}
