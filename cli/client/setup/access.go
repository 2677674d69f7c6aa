package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
	"shoal/internal/warning"
	"shoal/peer/health/problems"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/setting"
)

// handshakeTimeout bounds the test of an address from this machine.
const handshakeTimeout = 5 * time.Second

// connect fetches an administrator's kubeconfig, points it at the addresses that this machine reaches, and saves it.
func (r *run) connect(ctx context.Context, k *kubeconfig) error {
	first := r.hosts[0]
	verifyErr := r.verify(ctx)
	status, err := r.settle(ctx)
	var fetched *clientcmdapi.Config
	if err = first.failure(err); err == nil {
		fetched, err = first.fetchKubeconfig(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w\nThe cluster runs, but you have no kubeconfig yet: run the same command again", err)
	}
	reached := r.chooseServers(ctx, k, fetched, status.ClusterID)
	if err := k.save(fetched); err != nil {
		return fmt.Errorf("the cluster runs, but the kubeconfig could not be saved: %w", err)
	}
	if verifyErr != nil {
		return verifyErr
	}
	for _, problem := range status.Problems {
		if r.restoring == nil || !strings.Contains(problem, problems.LostImages.Phrase) { // they are restored next
			r.print(r.std.Err, warning.Failed.Sentencef("%s: %s", first.target.String(), problem))
		}
	}
	nodes := slices.DeleteFunc(status.Peers, adminapi.PeerStatus.Gone)
	state := "is ready"
	if r.restoring != nil {
		state = "has its objects back"
	}
	r.print(r.std.Out, fmt.Sprintf("Cluster %s %s. Nodes: %d.", status.ClusterID, state, len(nodes)+len(status.Guests)))
	r.print(r.std.Out, fmt.Sprintf("The current context in %s is now %q.", k.path, k.name))
	if before := k.merged.CurrentContext; before != "" && before != k.name {
		r.print(r.std.Out, "To switch back: peer config use-context "+connect.Quote(before))
	}
	if !reached {
		server := fetched.Clusters[fetched.Contexts[fetched.CurrentContext].Cluster].Server
		_, port, _ := net.SplitHostPort(strings.TrimPrefix(server, "https://"))
		return fmt.Errorf("this machine cannot reach the API at %s or on another node: allow TCP %s from this machine "+
			"(`peer help setup the-kubeconfig`)", server, port)
	}
	if r.restoring == nil && !r.ReplicatedVolumes && first.clusterID == "" && len(nodes) > 1 {
		r.print(r.std.Out, "Compose volumes are stored on one host. To replicate new ones: peer set "+setting.ComposeClass.Name+" replicated")
	}
	if r.restoring == nil {
		if status.Backups == nil && !r.offerBackups(ctx, backupKeyFile(k, status.ClusterID)) {
			r.print(r.std.Out, noBackups)
		}
		r.print(r.std.Out, "Next, run `peer up` in a directory with a Compose file.")
	}
	return nil
}

func (h *host) fetchKubeconfig(ctx context.Context) (*clientcmdapi.Config, error) {
	text, err := h.shell.Run(ctx, h.peer("kubeconfig"))
	if err != nil {
		return nil, h.failure(err)
	}
	fetched, err := clientcmd.Load([]byte(text))
	if err == nil {
		err = clientcmd.Validate(*fetched)
	}
	if err != nil || fetched.CurrentContext == "" {
		return nil, h.failure(errors.Join(errors.New("it returned an unusable kubeconfig"), err))
	}
	return fetched, nil
}

// chooseServers tests every entry of the fetched kubeconfig from this machine, and makes a reachable one current. It reports whether there is one.
func (r *run) chooseServers(ctx context.Context, k *kubeconfig, fetched *clientcmdapi.Config, clusterID string) bool {
	names := slices.Sorted(maps.Keys(fetched.Clusters))
	current := fetched.Contexts[fetched.CurrentContext]
	// The current entry is the API address if the cluster has one. The hosts follow in the user's order.
	preferred := []string{current.Cluster}
	for _, h := range r.hosts {
		preferred = append(preferred, h.name())
	}
	reachable := make([]bool, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		entry := fetched.Clusters[name]
		origin := connect.Origin{ClusterID: clusterID}
		sshHost := k.earlierHost(name, clusterID)
		if n := slices.IndexFunc(r.hosts, func(h *host) bool { return h.name() == name }); n >= 0 {
			h := r.hosts[n]
			sshHost = h.sshHost
			origin.Login = connect.Login{Target: h.target.Destination(), Port: h.target.Port, Sudo: h.shell.Sudo, Binary: h.binary}
		}
		origin.Record(entry)
		all.Go(func() { reachable[i] = chooseServer(ctx, entry, sshHost) })
	}
	all.Wait()
	for _, name := range append(preferred, names...) {
		if i := slices.Index(names, name); i >= 0 && reachable[i] {
			current.Cluster = name
			return true
		}
	}
	return false
}

// chooseServer sets an entry's server to the first candidate that is a peer of the cluster, and reports whether there is one. Without one
// it takes the first candidate, which works once the port is opened.
func chooseServer(ctx context.Context, entry *clientcmdapi.Cluster, sshHost string) bool {
	advertised := strings.TrimPrefix(entry.Server, "https://")
	addresses := candidates(advertised, sshHost)
	found := slices.IndexFunc(addresses, func(address string) bool { return isPeer(ctx, address, entry.CertificateAuthorityData) })
	if address := addresses[max(0, found)]; address != advertised {
		entry.Server, entry.TLSServerName = "https://"+address, connect.ServerName // the certificate lacks the SSH host
	}
	return found >= 0
}

// candidates are the addresses at which a laptop may reach a peer. Cloud hosts advertise a private address and are reached at a public one.
func candidates(advertised, sshHost string) []string {
	address, err := netip.ParseAddrPort(advertised)
	viaSSH := net.JoinHostPort(sshHost, strconv.Itoa(int(address.Port())))
	switch {
	case err != nil || sshHost == "" || viaSSH == advertised:
		return []string{advertised}
	case address.Addr().IsPrivate() || !address.Addr().IsGlobalUnicast():
		return []string{viaSSH, advertised}
	}
	return []string{advertised, viaSSH}
}

// isPeer reports whether the server at address has a certificate of the cluster.
func isPeer(ctx context.Context, address string, ca []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: connect.ServerName}}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/version", nil)
	if err != nil {
		return false
	}
	response, err := transport.RoundTrip(request)
	return err == nil && response.Body.Close() == nil
}
