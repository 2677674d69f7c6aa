package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/term"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/pki"
	"shoal/peer/pki/kube"
	"shoal/peer/state/records"
)

// firstToken is the lifetime of the join token that is printed when a cluster is created.
const firstToken = 24 * time.Hour

// JoinServer admits new hosts to the cluster.
type JoinServer struct {
	Self     *pki.Peer
	Version  string // of this binary
	Endpoint netip.AddrPort
	Second   records.Second
	Members  *membership.Membership
	Records  *records.Records
	Client   kubernetes.Interface
	Clock    pki.Clock // the cluster's
	Log      *slog.Logger
}

// Serve handles join requests until ctx is done.
func (d *JoinServer) Serve(ctx context.Context, listener net.Listener) error {
	peers := &arrivals{arrived: d.arrived, limit: func() int { return max(minSlots, len(d.Members.Alive())/4) }}
	guests := &arrivals{arrived: d.arrived, limit: func() int { return guestSlots }}
	r := registry{d, peers, guests}
	server := &pki.JoinServer{Peer: d.Self, Version: d.Version, Clock: d.Clock, Logger: d.Log, Registry: r, Guests: r}
	server.IPv6CIDRs = []netip.Prefix{d.Second.Pods, d.Second.Services}
	return server.Run(ctx, listener)
}

// registry implements pki.Registry on the cluster's records.
type registry struct {
	*JoinServer
	peers, guests *arrivals
}

// NameTaken implements pki.Registry.
func (r registry) NameTaken(ctx context.Context, name, peerID string) (bool, error) {
	owner, err := r.Records.Owner(ctx, name)
	return owner != "" && owner != peerID && r.JoinServer.Members.IsAlive(owner), err
}

// RegisterPeer implements pki.Registry.
func (r registry) RegisterPeer(ctx context.Context, record pki.PeerRecord) error {
	if r.JoinServer.Members.IsAlive(record.PeerID) {
		return pki.CopiedRefusal(record.PeerID)
	}
	if err := r.peers.wait(ctx, record.Name); err != nil {
		return err
	}
	err := r.Records.Register(ctx, r.JoinServer.Members.IsAlive, record)
	if err != nil {
		r.peers.forget(record.Name)
	}
	if held, is := errors.AsType[*records.NameHeldError](err); is {
		return &pki.Refusal{Reason: pki.ReasonNameTaken, Message: held.Error()}
	}
	if errors.Is(err, records.ErrNameTaken) {
		return pki.NameTakenRefusal(record.Name)
	}
	return err
}

// Contacts implements pki.GuestJoins.
func (r registry) Contacts(ctx context.Context) ([]pki.Contact, error) {
	return r.Records.Contacts(ctx, r.JoinServer.Members.Address)
}

// Members implements pki.Registry.
func (r registry) Members() []string {
	addresses := []string{r.Endpoint.String()}
	for _, address := range r.JoinServer.Members.Addresses() {
		addresses = append(addresses, address.String())
	}
	return addresses
}

// LiveLevels implements pki.Registry.
func (r registry) LiveLevels() protocol.Peers {
	return membership.Levels(slices.DeleteFunc(slices.Clone(r.JoinServer.Members.Members()), func(m membership.Member) bool {
		return m.Status != membership.Alive
	}))
}

// NewestKeys implements pki.Registry. It returns nil if the stored keys are sealed with an encryption key that this peer does not have yet.
func (r registry) NewestKeys(ctx context.Context) (*pki.Cluster, error) {
	own := r.Self.Cluster()
	sealed, _, err := r.Records.Keys(ctx, consensus.Linearizable)
	if err != nil || sealed.Generation <= own.Generation {
		return own, err
	}
	newest, err := own.Open(sealed.Sealed)
	if errors.Is(err, pki.ErrSealed) {
		return nil, nil
	}
	return newest, err
}

// LookupToken implements pki.Registry.
func (d *JoinServer) LookupToken(ctx context.Context, id string) (pki.TokenRecord, bool, error) {
	secret, err := d.Client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, kube.SecretName(id), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return pki.TokenRecord{}, false, nil
	}
	if err != nil {
		return pki.TokenRecord{}, false, err
	}
	record, err := kube.ReadToken(secret)
	if err != nil {
		d.Log.Warn("ignoring an unreadable join token", "token", id, "error", err)
		return pki.TokenRecord{}, false, nil
	}
	return record, true, nil
}

// Invite tells the user who created the cluster how to add the next host. It prints a token only to a terminal, because other output has
// other readers: the journal, for example, is readable by the group adm and by users who may read a node's logs.
func (d *JoinServer) Invite(ctx context.Context, out io.Writer) error {
	if !isTerminal(out) {
		_, err := fmt.Fprint(out, "\nThe cluster is created. To get the join command for the next host, run here:\n\n    peer token create\n\n")
		return err
	}
	token, err := pki.NewToken(d.Self.Cluster().Pin())
	if err != nil {
		return err
	}
	secret := kube.TokenSecret(token, d.Clock.Now().Add(firstToken), "made at founding")
	create := func(ctx context.Context) error {
		_, err := d.Client.CoreV1().Secrets(metav1.NamespaceSystem).Create(ctx, secret, metav1.CreateOptions{})
		return err
	}
	if err := records.Retry(ctx, d.Log, "create the first join token", create); err != nil {
		return nil // the peer is being stopped
	}
	fmt.Fprintf(out, "\nThe cluster is created. On the next host:\n\n    peer join %s --token %s\n\nThe token expires in %s; `peer token create` "+
		"creates another.\n\n",
		d.Endpoint, token, firstToken)
	return nil
}

// isTerminal reports whether out is a terminal.
func isTerminal(out io.Writer) bool {
	file, is := out.(*os.File)
	return is && term.IsTerminal(int(file.Fd()))
}
