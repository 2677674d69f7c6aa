package pki

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal/internal/rules/expiry"
)

// renewalRetry is the delay after a failed renewal. The last third of a certificate's lifetime allows more than 200 attempts.
const renewalRetry = time.Hour

// renewalLook is how often Run checks whether the certificate is due for renewal.
const renewalLook = time.Minute

// Peer is this process's identity: its own keys, its certificate and its cluster.
type Peer struct {
	// ID is the peer's ID, a hash of its public key.
	ID string
	// Name is its Kubernetes Node name.
	Name string
	// Founder is set if this peer created the cluster. It lets the peer initialize the store after a crash that followed the creation of
	// the identity.
	Founder bool
	// WireGuard is the private key of the peer's tunnel.
	WireGuard WireGuardKey

	dir string
	key *ecdsa.PrivateKey

	cluster     atomic.Pointer[Cluster]
	certificate atomic.Pointer[tls.Certificate]
	guest       atomic.Pointer[GuestState] // nil for a full peer
	renewal     sync.Mutex                 // one change at a time, so that disk and memory agree
	api         apiCertificate
	outdated    chan struct{}
	unsaved     bool // the guest's state could not be written; guarded by renewal
}

// Cluster returns the peer's cluster with its current keys.
func (p *Peer) Cluster() *Cluster { return p.cluster.Load() }

// Load reads the identity in a data directory. Its error is fs.ErrNotExist when
// there is none, and otherwise one sentence that says what is wrong with the
// directory and what to do. An expired certificate is no error: the peer holds
// the CA and signs itself a new one (see Renew).
func Load(dataDir string, now time.Time) (*Peer, error) {
	return load(filepath.Join(dataDir, dirName), now)
}

func load(dir string, now time.Time) (*Peer, error) {
	f, err := openDir(dir)
	if err != nil {
		return nil, err
	}
	m, err := f.manifest()
	if err != nil {
		return nil, err
	}
	key, wireGuard, err := f.ownKeys()
	if err != nil {
		return nil, err
	}
	for _, name := range []string{peerKeyFile, wireGuardFile} {
		if m.Sums[name] != f.sums[name] {
			return nil, f.damaged(name, errors.New("its SHA-256 is not the recorded one"))
		}
	}
	id, err := PeerID(key.Public())
	if err != nil {
		return nil, err
	}
	if id != m.PeerID {
		return nil, f.damaged(peerKeyFile, fmt.Errorf("it is the key of peer %s, not of %s", id, m.PeerID))
	}
	p := &Peer{ID: id, Name: m.Name, Founder: m.Founder, WireGuard: wireGuard, dir: f.path, key: key, outdated: make(chan struct{}, 1)}
	if m.Format == guestFormat {
		return p, p.loadGuest(f, m)
	}
	cluster, err := f.cluster(m)
	if err != nil {
		return nil, err
	}
	p.cluster.Store(cluster)
	return p, p.loadCertificate(f, now)
}

func (p *Peer) loadCertificate(f folder, now time.Time) error {
	if founded := p.Cluster().founded(); now.Before(founded.Add(-backdate)) {
		return RetryableError{fmt.Errorf("this host's clock says %s, but the cluster was created at %s: set the clock", stamp(now), stamp(founded))}
	}
	content, err := f.read(peerCertFile)
	if err != nil {
		return err
	}
	leaf, err := decodeCertificate(content)
	if err != nil {
		return f.damaged(peerCertFile, err)
	}
	// Verify at a time within the validity period: a renewal repairs expiry, but no other defect.
	peer, err := p.Cluster().VerifyPeer(leaf.NotAfter.Add(-time.Second), []*x509.Certificate{leaf}, x509.ExtKeyUsageClientAuth)
	var unknown x509.UnknownAuthorityError
	if errors.As(err, &unknown) && p.Cluster().Generation > 0 {
		// The peer stopped after it stored a new CA and before it stored a certificate from that CA.
		addresses := addressesOf(leaf)
		leaf, err = p.Cluster().signPeer(now, &p.key.PublicKey, p.ID, p.Name, addresses)
		if err == nil {
			p.swap(p.Cluster(), leaf)
		}
		return err
	}
	if err != nil {
		return f.damaged(peerCertFile, err)
	}
	if peer.PeerID != p.ID || peer.Name != p.Name {
		return f.damaged(peerCertFile, fmt.Errorf("it is the certificate of peer %s (%s)", peer.Name, peer.PeerID))
	}
	p.swap(p.Cluster(), leaf)
	return nil
}

func (f folder) ownKeys() (*ecdsa.PrivateKey, WireGuardKey, error) {
	content, err := f.read(peerKeyFile)
	if err != nil {
		return nil, WireGuardKey{}, err
	}
	key, err := decodeKey(content)
	if err != nil {
		return nil, WireGuardKey{}, f.damaged(peerKeyFile, err)
	}
	content, err = f.read(wireGuardFile)
	if err != nil {
		return nil, WireGuardKey{}, err
	}
	wireGuard, err := ParseWireGuardKey(string(content))
	if err != nil {
		return nil, WireGuardKey{}, f.damaged(wireGuardFile, err)
	}
	return key, wireGuard, nil
}

// swap installs the certificate for all new connections. The chain includes the CA, because a joiner knows only the CA's hash.
func (p *Peer) swap(cluster *Cluster, leaf *x509.Certificate) {
	p.certificate.Store(&tls.Certificate{
		Certificate: [][]byte{leaf.Raw, cluster.CAs()[0].Raw}, PrivateKey: p.key, Leaf: leaf,
	})
}

// Certificate is the current certificate with its key.
func (p *Peer) Certificate() *tls.Certificate { return p.certificate.Load() }

// GetCertificate serves tls.Config on the server's side.
func (p *Peer) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return p.Certificate(), nil
}

// GetClientCertificate serves tls.Config on the client's side.
func (p *Peer) GetClientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	return p.Certificate(), nil
}

// DueForRenewal is the moment when two thirds of the certificate's life are over.
func (p *Peer) DueForRenewal() time.Time {
	leaf := p.Certificate().Leaf
	return expiry.Renewal(leaf.NotBefore, leaf.NotAfter)
}

// Renew replaces the certificate by a new one for the given addresses. The new
// one is in use even when writing it to disk failed.
func (p *Peer) Renew(now time.Time, addresses []netip.Addr) error {
	p.renewal.Lock()
	defer p.renewal.Unlock()
	return p.renew(now, p.Cluster(), addresses)
}

func (p *Peer) renew(now time.Time, cluster *Cluster, addresses []netip.Addr) error {
	leaf, err := cluster.signPeer(now, &p.key.PublicKey, p.ID, p.Name, addresses)
	if err != nil {
		return err
	}
	p.swap(cluster, leaf)
	return writeFile(p.dir, peerCertFile, encodeCertificate(leaf.Raw))
}

// Adopt switches to the keys of next if they are of a newer generation, and reports whether it did. If the keys cannot be stored, the peer
// keeps its current ones. If the CA that signs the peers' certificates changes, Adopt also renews the certificate.
func (p *Peer) Adopt(now time.Time, next *Cluster) (bool, error) {
	p.renewal.Lock()
	defer p.renewal.Unlock()
	have := p.Cluster()
	if next.ID != have.ID {
		return false, fmt.Errorf("the keys are of cluster %s, and this peer belongs to %s", next.ID, have.ID)
	}
	if next.Generation <= have.Generation {
		return false, nil
	}
	f, err := openDir(p.dir)
	if err != nil {
		return false, err
	}
	if err := f.replaceKeys(next); err != nil {
		return false, fmt.Errorf("cannot save the cluster's new keys: %w", err)
	}
	p.cluster.Store(next)
	if next.CAs()[0].Equal(have.CAs()[0]) {
		return true, nil
	}
	return true, p.renew(now, next, p.Addresses())
}

// Addresses are those of the current certificate.
func (p *Peer) Addresses() []netip.Addr { return addressesOf(p.Certificate().Leaf) }

func addressesOf(leaf *x509.Certificate) []netip.Addr {
	var addresses []netip.Addr
	for _, ip := range leaf.IPAddresses {
		if address, ok := netip.AddrFromSlice(ip); ok {
			addresses = append(addresses, address.Unmap())
		}
	}
	return addresses
}

// due reports whether the certificate must be renewed: two thirds of its lifetime have passed, or it is not valid yet. The latter happens
// if the clock was ahead at signing, and clients would reject the certificate until that time. A certificate that expires with its CA
// cannot be extended.
func (p *Peer) due(now time.Time) bool {
	leaf := p.Certificate().Leaf
	extensible := leaf.NotAfter.Before(p.Cluster().CAs()[0].NotAfter)
	return extensible && !now.Before(p.DueForRenewal()) || now.Before(leaf.NotBefore) && !now.Before(p.Cluster().founded())
}

// Ensure renews the certificate when it is due, or lacks one of the addresses
// because the host moved, and reports whether it did. A guest cannot sign, and gets its certificates from a full peer.
func (p *Peer) Ensure(now time.Time, addresses []netip.Addr) (bool, error) {
	held := p.Addresses()
	complete := true
	for _, address := range addresses {
		complete = complete && slices.Contains(held, address.Unmap())
	}
	if p.Guest() || complete && !p.due(now) {
		return false, nil
	}
	return true, p.Renew(now, addresses)
}

// Run renews the certificate when it is due, until ctx is done. now is the cluster's clock, which may jump shortly after startup.
func (p *Peer) Run(ctx context.Context, now func() time.Time, logger *slog.Logger) error {
	var failed time.Time
	for {
		if at := now(); !p.Guest() && p.due(at) && (failed.IsZero() || time.Since(failed) >= renewalRetry) {
			if err := p.Renew(at, p.Addresses()); err != nil {
				failed = time.Now()
				logger.Error("certificate renewal", "peer", p.ID, "error", err)
			} else {
				failed = time.Time{}
				logger.Info("certificate renewed", "peer", p.ID, "until", p.Certificate().Leaf.NotAfter)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(renewalLook): // short steps, because timers stop while a host is suspended and clocks can be stepped
		}
	}
}

// Forget removes the identity from a data directory, after the peer left its cluster.
func Forget(dataDir string) error {
	return errors.Join(os.RemoveAll(filepath.Join(dataDir, dirName)), os.RemoveAll(filepath.Join(dataDir, pendingName)))
}

// CheckToken refuses a token for another cluster than the one this data directory
// belongs to.
func (p *Peer) CheckToken(t Token) error {
	if !slices.Contains(p.Cluster().Pins(), t.Pin) {
		return fmt.Errorf("%s belongs to cluster %s, but the token is for another one: choose another --data-dir, or start without token and addresses to resume",
			filepath.Dir(p.dir), p.Cluster().ID)
	}
	return nil
}

func stamp(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
