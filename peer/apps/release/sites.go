package release

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/visitors"
	"shoal/peer/state/records"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/setting"
	"shoal/placement"
)

// sites reveals nothing that a visitor of the gateway could not see, apart from the names of nodes, and whether any proxy is trusted.
func (s *Service) sites(ctx context.Context, nodes []corev1.Node) (*releaseapi.Sites, error) {
	domain, noDomain := setting.URLDomain.Get(ctx, s.Records)
	email, noEmail := setting.ACMEEmail.Get(ctx, s.Records)
	trusted, noTrusted := setting.TrustedProxies.Get(ctx, s.Records)
	balancers, noBalancers := setting.ProxyProtocol.Get(ctx, s.Records)
	if err := errors.Join(noDomain, noEmail, noTrusted, noBalancers); err != nil {
		return nil, err
	}
	sites := &releaseapi.Sites{Domain: domain, ACME: email != "", Gateways: gatewaysOf(nodes), TrustsProxies: new(len(trusted)+len(balancers) > 0)}
	bounded, cancel := context.WithTimeout(ctx, foreignTimeout)
	defer cancel()
	certificate, err := s.defaultCertificate(bounded)
	sites.DefaultUnknown = err != nil // the Secret's shard may be down
	if certificate != nil {
		sites.DefaultNames = certificate.DNSNames
	}
	return sites, nil
}

func gatewaysOf(nodes []corev1.Node) (gateways []releaseapi.Gateway) {
	for i := range nodes {
		node := &nodes[i]
		served, hasGateway := node.Annotations[records.GatewayPortsAnnotation]
		if !visitors.MayServe(node) {
			continue
		}
		gateway := releaseapi.Gateway{Node: node.Name, Addresses: visitors.Addresses(node), Unavailable: visitors.Of(node) != ""}
		servedPorts := strings.Split(strings.ReplaceAll(served, "/ipv6", ""), ",")
		usedPorts := strings.Split(node.Annotations[placement.HostPortsAnnotation], ",")
		for _, port := range []int32{80, 443} {
			if hasGateway && slices.Contains(usedPorts, fmt.Sprint("tcp/", port)) && !slices.Contains(servedPorts, fmt.Sprint(port)) {
				gateway.LostPorts = append(gateway.LostPorts, port)
			}
		}
		gateways = append(gateways, gateway)
	}
	return gateways
}

// defaultCertificate returns nil if the setting default-certificate is off, or names no certificate.
func (s *Service) defaultCertificate(ctx context.Context) (*x509.Certificate, error) {
	reference, err := setting.DefaultCertificate.Get(ctx, s.Records)
	if err != nil || reference == "" {
		return nil, err
	}
	namespace, name, _ := strings.Cut(reference, "/")
	secret, err := s.own.CoreV1().Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, ignoreNotFound(err)
	}
	block, _ := pem.Decode(secret.Data[corev1.TLSCertKey])
	if block == nil {
		return nil, nil
	}
	certificate, _ := x509.ParseCertificate(block.Bytes) // the gateway reports an invalid one
	return certificate, nil
}
