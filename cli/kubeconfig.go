package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/cli/client"
	"shoal/cli/client/access"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/order"
	"shoal/internal/warning"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/peer/pki/issued"
	"shoal/peer/pki/kube"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/apiendpoint"
)

type kubeconfigCommand struct {
	Output string         `short:"o" help:"File to write, with mode 0600; not a format. Default: the standard output." placeholder:"FILE"`
	All    bool           `help:"List the API address and names and all known peers, not only this host's peer." default:"true" negatable:""`
	User   *string        `help:"Issue the certificate for this user, whose permissions come from RBAC, instead of for an administrator." placeholder:"NAME"`
	Group  []string       `help:"A group of the user; may be repeated." placeholder:"GROUP" sep:"none"`
	For    *time.Duration `help:"How long the certificate is valid, at most a year. Default: 8h for a user, a year for an administrator." placeholder:"DURATION"`
	Name   *string        `help:"Put NAME/ before the name of each entry, to merge the files of several clusters." placeholder:"NAME"`
	Revoke *string        `help:"Revoke every certificate issued to this user so far, as peer revoke user/NAME does." placeholder:"NAME"`
	stdio.Consent
}

// Run signs a new client certificate with the CA in the data directory
// and prints it with the peers' addresses.
func (k *kubeconfigCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if k.Revoke != nil {
		if k.Output != "" || k.User != nil || len(k.Group) > 0 || k.For != nil || k.Name != nil {
			return errors.New("--revoke cannot be combined with flags that issue a certificate")
		}
		change := userRevocation(ctx, root, std, *k.Revoke)
		change.InScripts = true
		return k.Approve(ctx, std, change)
	}
	if k.DryRun {
		return errors.New("--dry-run needs --revoke")
	}
	if k.Name != nil && *k.Name == "" {
		return errors.New("--name is empty")
	}
	user, err := k.user()
	if err != nil {
		return err
	}
	now := time.Now()
	self, err := pki.Load(root.DataDir, now)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s holds no peer: run `peer join` first, or name its directory with --data-dir", root.DataDir)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("only root may read %s: use sudo", root.DataDir)
	case err != nil:
		return err
	case self.Guest():
		return fmt.Errorf("%w: run this command on a full peer", pki.ErrGuest)
	}
	endpoints, err := knownEndpoints(ctx, root, self)
	if err != nil {
		return err
	}
	if !k.All {
		endpoints = endpoints[:1]
	} else if endpoints, err = withStableEndpoints(root.DataDir, endpoints); err != nil {
		return err
	}
	text, err := kube.Config(self.Cluster(), now, user, endpoints)
	if err == nil && k.Name != nil {
		text, err = access.Qualify(text, *k.Name)
	}
	if err == nil {
		err = client.WriteKubeconfig(std, k.Output, text)
	}
	if err != nil || user.Name == pki.Administrator().Name { // `peer access list` always has that user
		return err
	}
	if err := record(ctx, root, user, now); err != nil {
		fmt.Fprintln(std.Err, warning.Incomplete.Sentencef("the certificate is valid, but `peer access list` will not show it: %v", err))
	}
	return nil
}

// recordTimeout is short, because administrators issue kubeconfigs to repair a cluster without quorum.
const recordTimeout = 5 * time.Second

func record(ctx context.Context, root *grammar, user pki.User, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	api, err := connect.OwnCluster(root.DataDir)
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(api)
	if err != nil {
		return err
	}
	signed := now.UTC().Truncate(time.Second)
	return access.Record(ctx, client, issued.Certificate{User: user.Name, Groups: user.Groups, Signed: signed, Expires: signed.Add(user.Life)})
}

// user returns the user that the flags specify. An empty --user, as from an unset shell variable, is an error and does not mean
// administrator.
func (k *kubeconfigCommand) user() (pki.User, error) {
	user := pki.Administrator()
	if k.User != nil {
		user = pki.User{Name: *k.User, Groups: k.Group, Life: pki.UserCertificateLife}
	} else if len(k.Group) > 0 {
		return user, errors.New("--group needs --user: an administrator already has all permissions")
	}
	if k.For != nil {
		user.Life = *k.For
	}
	return user, user.Check()
}

// knownEndpoints returns the peers' API endpoints, with this host's first. It asks the running peer, and falls back to the
// kubeconfig that the peer last wrote.
func knownEndpoints(ctx context.Context, root *grammar, self *pki.Peer) ([]pki.Endpoint, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var endpoints []pki.Endpoint
	status, err := root.local().Status(ctx)
	switch {
	case err == nil:
		for _, peer := range status.Peers {
			if peer.Witness || peer.Gone() {
				continue // it serves no API
			}
			endpoints = append(endpoints, pki.Endpoint{Name: peer.Name, Address: peer.Address})
		}
	case errors.Is(err, adminapi.ErrNotRunning):
		written, readErr := clientcmd.LoadFromFile(filepath.Join(root.DataDir, connect.KubeconfigName))
		if readErr != nil {
			return nil, err
		}
		for name, cluster := range written.Clusters {
			endpoints = append(endpoints, pki.Endpoint{Name: name, Address: strings.TrimPrefix(cluster.Server, "https://")})
		}
	default:
		return nil, err
	}
	if len(endpoints) == 0 {
		return nil, errors.New("the peer knows no address yet: try again in a moment")
	}
	order.By(endpoints, func(a, b *pki.Endpoint) int {
		if own := cmp.Compare(boolOrder(b.Name == self.Name), boolOrder(a.Name == self.Name)); own != 0 {
			return own
		}
		return cmp.Compare(a.Name, b.Name)
	})
	return endpoints, nil
}

// withStableEndpoints prepends the API address and hostnames to peers, whose first element is this host. Each new endpoint is named
// by its host:port, which cannot collide with a peer's name.
func withStableEndpoints(dataDir string, peers []pki.Endpoint) ([]pki.Endpoint, error) {
	servers, err := stableServers(dataDir, peers[0].Address)
	var stable []pki.Endpoint
	for _, server := range servers {
		stable = append(stable, pki.Endpoint{Name: server, Address: server})
	}
	return append(stable, peers...), err
}

// stableServers returns the API address and names as host:port, from a node's data directory. peer is any peer's host:port.
func stableServers(dataDir, peer string) ([]string, error) {
	endpoint, err := apiendpoint.Load(datadir.Dir(dataDir).APIEndpoint())
	address, _ := netip.ParseAddrPort(peer) // peers advertise IP addresses
	return endpoint.Servers(address.Port()), err
}

func boolOrder(b bool) int {
	if b {
		return 1
	}
	return 0
}
