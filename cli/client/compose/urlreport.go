package compose

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// publicURL is one hostname of a route.
type publicURL struct {
	site
	service *service
	key     string
	route   route
	match   networkingv1.HTTPIngressPath
}

func (u publicURL) port() int32 {
	if u.tls {
		return httpsPort
	}
	return httpPort
}

// certificateSecret names the Secret with the certificate of a hostname.
func certificateSecret(host string) string { return Name(host) + "-tls" }

// reportURLs says of each URL that it is public, or else why it is not. It needs the ports of all services.
func (c *converter) reportURLs() {
	for _, u := range c.publicURLs {
		// Each check reports its own finding, so that one plan shows all obstacles.
		passed := []bool{c.checkOwner(u), c.checkGatewayPort(u), c.checkGateways(u), c.checkCertificate(u), c.checkReplicas(u)}
		switch {
		case slices.Contains(passed, false):
			c.result.Unserved = append(c.result.Unserved, u.host+u.path)
		case u.route.redirect != "":
			c.note(u.key, "%s redirects to %s%s", u.site, u.route.redirect, u.path)
		default:
			c.note(u.key, "public at %s%s", u.site, u.route.audience())
		}
	}
}

// checkOwner only warns of a single URL, because a switch from blue to green deploys one twice.
func (c *converter) checkOwner(u publicURL) bool {
	rival, deployed := c.rivalAt(u.host, u.match)
	address := u.String() + u.route.audience()
	switch {
	case rival == "":
		return true
	case deployed:
		c.warn(warning.Incomplete, u.key,
			"%s reaches this service only if this project had it first, because %s; `peer why URL` shows who gets the requests", address, rival)
	case u.route.isStrict && !c.MayShareURL:
		c.refuse(u.key, "use another hostname, or remove the host there; --allow "+RiskSameURL+" overrides that", "%s is taken: %s", u.site, rival)
	default:
		c.warn(warning.Unavailable, u.key, "%s will not reach this service, because %s; use another hostname, or remove the host there", address,
			rival)
	}
	return false
}

// checkGatewayPort finds another project's Service on the URL's port. That Service gets the requests of every hostname.
func (c *converter) checkGatewayPort(u publicURL) bool {
	id := portID(u.port(), corev1.ProtocolTCP)
	if holder := c.Cluster.Ports[id]; holder != "" {
		const taken = "%s cannot be served, because %s is taken by Service %s, which gets the requests"
		if c.MayDisplace {
			c.warn(warning.Accepted, u.key, taken, u.site, id, holder)
		} else {
			c.refuse(u.key, "in that project, replace the published port with x-shoal.url; --allow "+RiskTakenPort+" overrides that",
				taken, u.site, id, holder)
		}
		return false
	}
	if holder := c.Cluster.Ports[portID(httpPort, corev1.ProtocolTCP)]; holder != "" {
		c.warn(warning.Unavailable, u.key,
			"%d/TCP is taken by Service %s, so http://%s does not lead here, and a CA cannot verify the hostname over HTTP", httpPort, holder, u.host)
	}
	return true
}

// checkGateways finds the host ports and host processes on the URL's port. It only warns, because the nodes report them with a delay.
func (c *converter) checkGateways(u publicURL) bool {
	port := corev1.ContainerPort{HostPort: u.port(), Protocol: corev1.ProtocolTCP}
	for _, s := range c.services {
		if !c.isGuest(s.node) && slices.ContainsFunc(s.container.Ports, func(own corev1.ContainerPort) bool {
			return own.HostPort == port.HostPort && own.Protocol == port.Protocol && c.isOnNodeAddress(own.HostIP)
		}) {
			c.warn(warning.Unavailable, u.key, "%s is not served on the node of %s, which publishes port %d there", u.site, s.Name, port.HostPort)
			return false
		}
	}
	sites := c.Cluster.Sites
	if sites == nil || c.isDeployedPort(port) { // this release frees the port
		return true
	}
	if len(sites.Gateways) == 0 {
		c.warn(warning.Unavailable, u.key, "%s is not served, because no node takes visitors: each is a guest, or has the label %s",
			u.site, corev1.LabelNodeExcludeBalancers)
		return false
	}
	var nodes []string
	for _, gateway := range sites.Gateways {
		if slices.Contains(gateway.LostPorts, port.HostPort) {
			nodes = append(nodes, gateway.Node)
		}
	}
	if len(nodes) > 0 {
		c.warn(warning.Unavailable, u.key, "%s is not served on %s, where a process of the host or another project's pod has port %d", u.site,
			strings.Join(nodes, ", "), port.HostPort)
	}
	return len(nodes) == 0
}

// checkCertificate says where the certificate comes from. Nobody creates one by hand for each preview, so a preview gets no such advice.
func (c *converter) checkCertificate(u publicURL) bool {
	if u.route.selfSigned {
		c.note(u.key, "%s has a password, so it is served only over HTTPS; browsers warn of its certificate until the cluster has one for it", u.host)
		return true
	}
	if !u.tls || c.Project.Preview != nil {
		return true
	}
	secret := certificateSecret(u.host)
	create := fmt.Sprintf("`peer create secret tls %s -n %s --cert FILE --key FILE`", secret, c.Namespace)
	exists, isChecked := c.Cluster.Certificates[secret]
	switch sites := c.Cluster.Sites; {
	case u.route.usesDefaultCertificate:
		c.note(u.key, "the default certificate covers %s", u.host)
	case sites == nil:
		c.note(u.key, "the certificate comes from the Secret %s, which the cluster orders if acme-email is set; otherwise create it after "+
			"the release: %s", secret, create)
	case exists:
		c.note(u.key, "the certificate comes from the Secret %s, which exists; acme-email is %s", secret, acmeState(sites))
	case sites.ACME && strings.Contains(u.host, "."):
		c.note(u.key, "acme-email is set, so the cluster orders a certificate for %s into the Secret %s", u.host, secret)
	case sites.DefaultCovers(u.host):
		c.note(u.key, "the default certificate covers %s; acme-email is %s", u.host, acmeState(sites))
	case sites.ACME:
		c.warn(warning.Unavailable, u.key, "%s has no certificate, and a CA issues none for a name without a dot; after the release, run %s", u.site,
			create)
		return false
	case !isChecked || sites.DefaultUnknown:
		c.note(u.key, "acme-email is not set, so the certificate must be in the Secret %s: %s", secret, create)
	default:
		c.warn(warning.Unavailable, u.key,
			"%s has no certificate yet, because acme-email is not set; run `peer set acme-email ADDRESS`, or after the release %s", u.site, create)
		return false
	}
	return true
}

func acmeState(sites *releaseapi.Sites) string {
	if sites.ACME {
		return "set"
	}
	return "not set"
}

func (c *converter) checkReplicas(u publicURL) bool {
	hasReplicas := u.service.global || u.service.GetScale() > 0
	if !hasReplicas {
		c.note(u.key, "%s is not served while the service has no replicas", u.site)
	}
	return hasReplicas
}
