package compose

import (
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
)

// Limits of the resolver and the kernel.
const (
	maxNameservers = 3
	maxHostname    = 64
)

// convertDNS sets the pod's hostname, /etc/hosts and /etc/resolv.conf.
func (c *converter) convertDNS(s *service) {
	c.convertHostname(s)
	c.convertExtraHosts(s)
	spec := &s.pod.Spec
	if spec.HostNetwork {
		spec.DNSPolicy = corev1.DNSClusterFirstWithHostNet
	} else {
		s.pod.Annotations[annotations.Resolver] = annotations.ResolverDocker
	}
	config := &corev1.PodDNSConfig{}
	for _, server := range s.DNS {
		if address, err := netip.ParseAddr(server); err == nil {
			config.Nameservers = append(config.Nameservers, address.String())
		} else {
			c.refuse(s.key("dns"), "use an IP address", "%q is not an IP address", server)
		}
	}
	// Docker resolves service names itself and forwards the rest to these servers. A pod's resolver asks one server for everything.
	switch servers := config.Nameservers; {
	case len(servers) > 0 && len(c.services) == 1:
		spec.DNSPolicy, config.Nameservers = corev1.DNSNone, servers[:min(len(servers), maxNameservers)]
	case len(servers) > 0:
		config.Nameservers = servers[:min(len(servers), maxNameservers-1)]
		c.warn(warning.Unavailable, s.key("dns"),
			"these servers are only a fallback: the cluster's DNS comes first, because it resolves the other services")
	}
	for _, domain := range s.DNSSearch {
		if domain != "." {
			config.Searches = append(config.Searches, strings.ToLower(domain))
		}
	}
	for _, text := range s.DNSOpts {
		name, value, hasValue := strings.Cut(text, ":")
		option := corev1.PodDNSConfigOption{Name: name}
		if hasValue {
			option.Value = &value
		}
		config.Options = append(config.Options, option)
	}
	if len(config.Nameservers)+len(config.Searches)+len(config.Options) > 0 {
		spec.DNSConfig = config
	}
}

// convertHostname names the pod so that the health check finds it in /etc/hosts, because the Service has no endpoint until the check passes.
func (c *converter) convertHostname(s *service) {
	spec := &s.pod.Spec
	called := s.callsItself()
	hostname := strings.ToLower(s.Hostname)
	switch {
	case hostname != "":
	case len(called) > 0 && len(validation.IsDNS1123Label(called[0])) == 0:
		hostname = called[0]
	case s.GetScale() == 1 && !s.global: // replicas keep distinct hostnames, which programs use as their identity
		hostname = s.name
	}
	switch {
	case spec.HostNetwork:
		hostname = ""
		if s.Hostname != "" {
			c.warn(warning.Ignored, s.key("hostname"), "ignored: a pod on the node's network has the node's hostname")
		}
	case hostname == "" || len(validation.IsDNS1123Label(hostname)) == 0:
		spec.Hostname = hostname
	case len(hostname) <= maxHostname && len(validation.IsDNS1123Subdomain(hostname)) == 0:
		spec.HostnameOverride = &hostname
	default:
		spec.Hostname = Name(hostname)
		hostname = spec.Hostname
		c.warn(warning.Surprise, s.key("hostname"), "the hostname is %s, because %q is not valid for a pod", hostname, s.Hostname)
	}
	for _, name := range called {
		if name != hostname {
			s.exclusive = "its health check connects to the name " + name + ", not to localhost"
		}
	}
}

func (c *converter) convertExtraHosts(s *service) {
	// The API merges hostAliases by address, so each address appears once.
	hosts := map[string][]string{}
	var gateway []string
	for _, name := range sortedKeys(s.ExtraHosts) {
		if len(validation.IsDNS1123Subdomain(strings.ToLower(name))) > 0 {
			c.refuse(s.key("extra_hosts"), "use only letters, digits, '-' and '.'", "%q is not a valid hostname", name)
		}
		for _, text := range s.ExtraHosts[name] {
			if text == "host-gateway" {
				gateway = append(gateway, strings.ToLower(name))
				continue
			}
			address, err := netip.ParseAddr(text)
			if err != nil {
				c.refuse(s.key("extra_hosts"), "write an IP address, or host-gateway", "%s=%s is not supported", name, text)
				continue
			}
			hosts[address.String()] = append(hosts[address.String()], strings.ToLower(name))
		}
	}
	for _, address := range sortedKeys(hosts) {
		s.pod.Spec.HostAliases = append(s.pod.Spec.HostAliases, corev1.HostAlias{IP: address, Hostnames: hosts[address]})
	}
	if len(gateway) == 0 {
		return
	}
	s.pod.Annotations[annotations.HostGateway] = strings.Join(gateway, ",")
	c.note(s.key("extra_hosts"), "host-gateway is the pod's node, not this machine; x-shoal.host chooses the node")
}
