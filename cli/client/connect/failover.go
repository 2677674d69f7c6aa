package connect

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/internal/failover"
	"shoal/internal/httpproxy"
)

const (
	// KubeconfigName is the kubeconfig inside a data directory.
	KubeconfigName = "kubeconfig"

	// storeName is datadir.Dir.Store, whose package compiles only for Linux.
	storeName = "consensus"

	// ServerName is in every peer's certificate, so that a connection may end
	// at another peer than the one whose address the kubeconfig named.
	ServerName = "kubernetes"

	// probeStagger is the head start each peer has before the next is asked too.
	probeStagger = 250 * time.Millisecond
	probeTimeout = 3 * time.Second
	dialTimeout  = 3 * time.Second
)

// FailOver returns a function that lets a client configuration reach any of
// the peers that the kubeconfig lists for the same cluster. It chooses one
// that answers, before the first request, since exec and port-forward open
// connections of their own; and it dials the others when that one goes away.
func FailOver(loader func() clientcmd.ClientConfig) func(*rest.Config) *rest.Config {
	var mu sync.Mutex
	live := map[string]string{} // chosen once per command: configured host → the one that answered
	return func(config *rest.Config) *rest.Config {
		raw, err := loader().RawConfig()
		if err != nil || config.Proxy != nil || config.Insecure {
			return config
		}
		if listedOnNode(raw, config) {
			config.Proxy = httpproxy.Direct
		} else if usesProxy(config) {
			return config // the peers cannot be probed directly
		}
		hosts := Alternatives(raw, config)
		if len(hosts) < 2 {
			return config
		}
		if config.ServerName == "" {
			config.ServerName = ServerName
		}
		mu.Lock()
		defer mu.Unlock()
		chosen, known := live[config.Host]
		if !known {
			chosen = firstLive(hosts, config)
			live[config.Host] = chosen
		}
		config.Host = chosen
		peers := &anyPeer{addresses: hostPorts(hosts)}
		config.Dial = peers.dial
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { return retryRefused{next, peers.refused} })
		return config
	}
}

// listedOnNode reports whether config's server comes from the kubeconfig in a data directory. A node reaches its peers without the shell's proxy.
func listedOnNode(raw clientcmdapi.Config, config *rest.Config) bool {
	for _, cluster := range raw.Clusters {
		if cluster.Server == config.Host && IsNodeKubeconfig(cluster.LocationOfOrigin) {
			return true
		}
	}
	return false
}

// IsNodeKubeconfig reports whether path is the kubeconfig that a peer keeps in its data directory.
func IsNodeKubeconfig(path string) bool {
	if filepath.Base(path) != KubeconfigName {
		return false
	}
	_, err := os.Stat(filepath.Join(filepath.Dir(path), storeName))
	return err == nil
}

// usesProxy reports whether the environment names a proxy for config's server.
func usesProxy(config *rest.Config) bool {
	server, err := url.Parse(config.Host)
	if err != nil {
		return false
	}
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: server}) // the request itself reports an error
	return proxy != nil
}

// Alternatives lists the servers of the cluster that config is for, its own
// first: those entries of the kubeconfig that trust the same CA.
func Alternatives(raw clientcmdapi.Config, config *rest.Config) []string {
	hosts := []string{config.Host}
	found := false
	var names []string
	for name := range raw.Clusters {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		cluster := raw.Clusters[name]
		if !sameAuthority(cluster, config) {
			continue
		}
		found = found || cluster.Server == config.Host
		if !slices.Contains(hosts, cluster.Server) {
			hosts = append(hosts, cluster.Server)
		}
	}
	if !found { // --server named something else on purpose
		return hosts[:1]
	}
	return hosts
}

func sameAuthority(cluster *clientcmdapi.Cluster, config *rest.Config) bool {
	if len(cluster.CertificateAuthorityData) > 0 {
		return bytes.Equal(bytes.TrimSpace(cluster.CertificateAuthorityData), bytes.TrimSpace(config.CAData))
	}
	return cluster.CertificateAuthority != "" && cluster.CertificateAuthority == config.CAFile
}

// firstLive is the first server that completes a TLS handshake, asked in their
// order with a small head start each. When none does it is the configured one,
// so that the error names it.
func firstLive(hosts []string, config *rest.Config) string {
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		return hosts[0]
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	headStart := func(int) time.Duration { return probeStagger }
	if host, found := failover.First(ctx, hosts, headStart, func(ctx context.Context, host string) bool {
		return probe(ctx, host, tlsConfig) == nil
	}); found {
		return host
	}
	return hosts[0]
}

func probe(ctx context.Context, host string, config *tls.Config) error {
	address := hostPorts([]string{host})
	if len(address) == 0 {
		return errors.New("not a URL")
	}
	dialer := tls.Dialer{Config: config}
	conn, err := dialer.DialContext(ctx, "tcp", address[0])
	if err != nil {
		return err
	}
	return conn.Close()
}

// hostPorts turns server URLs into addresses to dial.
func hostPorts(servers []string) []string {
	var addresses []string
	for _, server := range servers {
		parsed, err := url.Parse(server)
		if err != nil || parsed.Hostname() == "" {
			continue
		}
		port := parsed.Port()
		if port == "" {
			port = "443"
		}
		addresses = append(addresses, net.JoinHostPort(parsed.Hostname(), port))
	}
	return addresses
}

// anyPeer dials one of several peers that are as good as each other.
type anyPeer struct {
	addresses []string

	mu      sync.Mutex
	last    string // that answered last
	leaving string // whose handshake failed last: the others are dialled before it
}

// dial dials the wanted address, or the one that last answered in its place, and after a failure every other one.
func (p *anyPeer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second}
	if !slices.Contains(p.addresses, address) {
		return dialer.DialContext(ctx, network, address)
	}
	var first error
	for _, candidate := range p.order(address) {
		conn, err := dialer.DialContext(ctx, network, candidate)
		if err == nil {
			p.mu.Lock()
			p.last = candidate
			p.mu.Unlock()
			return conn, nil
		}
		if first == nil || candidate == address {
			first = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, first
}

// order is the one in which the addresses are dialled.
func (p *anyPeer) order(wanted string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var order []string
	for _, candidate := range slices.Concat([]string{p.last, wanted}, p.addresses) {
		if candidate != "" && candidate != p.leaving && !slices.Contains(order, candidate) {
			order = append(order, candidate)
		}
	}
	if p.leaving != "" {
		order = append(order, p.leaving)
	}
	return order
}

// refused takes in that the peer which was dialled last let nobody in.
func (p *anyPeer) refused() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leaving, p.last = p.last, ""
}
