package pki

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// ErrGuest means that a guest was asked for something that needs the cluster's keys.
var ErrGuest = errors.New("this peer is a guest, and holds none of the cluster's keys")

// Contact is what a guest knows about a full peer.
type Contact struct {
	ID      string         `json:"id"`
	Address netip.AddrPort `json:"address"`
	Zone    string         `json:"zone,omitempty"`
	// Witness peers serve no API and no feed.
	Witness bool `json:"witness,omitempty"`
}

// GuestState is all that a guest is given when it joins or returns, and all that it stores beside its own keys. Nothing in it is secret.
type GuestState struct {
	ClusterID    string       `json:"clusterID"`
	Generation   uint64       `json:"generation,omitempty"`
	Founded      time.Time    `json:"founded"`
	CAs          [][]byte     `json:"cas"` // DER, in the order of Cluster.CAs
	ClusterCIDR  netip.Prefix `json:"clusterCIDR"`
	ServiceCIDR  netip.Prefix `json:"serviceCIDR"`
	CustomDomain string       `json:"domain,omitempty"`

	Certificate []byte       `json:"certificate"` // the guest's, DER
	PodRange    netip.Prefix `json:"podRange"`
	// Trusted are the only peers that the guest talks to.
	Trusted []Contact `json:"trusted"`
}

// SignGuest signs a guest's certificate. It has no DNS name and no IP address, so no client takes the guest for the API. Versions that know no guests
// refuse its URI.
func (c *Cluster) SignGuest(now time.Time, csr *x509.CertificateRequest, name string) (*x509.Certificate, error) {
	public, id, err := keyOf(csr)
	if err != nil {
		return nil, err
	}
	return c.signGuest(now, public, id, name)
}

func (c *Cluster) signGuest(now time.Time, public *ecdsa.PublicKey, id, name string) (*x509.Certificate, error) {
	return c.signNode(now, public, name, &x509.Certificate{URIs: c.uri(guestURI, id), Subject: pkix.Name{Organization: []string{guestGroup}}})
}

// StateFor returns the state to send to the guest that holds leaf.
func (c *Cluster) StateFor(leaf *x509.Certificate, podRange netip.Prefix, trusted []Contact) *GuestState {
	state := &GuestState{
		ClusterID: c.ID, Generation: c.Generation, Founded: c.founded(), ClusterCIDR: c.ClusterCIDR, ServiceCIDR: c.ServiceCIDR,
		CustomDomain: c.CustomDomain, Certificate: leaf.Raw, PodRange: podRange, Trusted: sortedContacts(trusted),
	}
	for _, ca := range c.CAs() {
		state.CAs = append(state.CAs, ca.Raw)
	}
	return state
}

func sortedContacts(contacts []Contact) []Contact {
	return slices.SortedFunc(slices.Values(contacts), func(a, b Contact) int { return cmp.Compare(a.ID, b.ID) })
}

// open returns the cluster, without keys, and the guest's certificate. It fails unless the state belongs to the given guest.
func (s *GuestState) open(peerID, name string) (*Cluster, *x509.Certificate, error) {
	if len(s.CAs) < 1 || len(s.CAs) > 2 || !s.ClusterCIDR.IsValid() || !s.ServiceCIDR.IsValid() || len(s.Trusted) == 0 {
		return nil, nil, errors.New("the CA, the cluster's CIDRs or the full peers are missing")
	}
	cluster := &Cluster{
		ID: s.ClusterID, Generation: s.Generation, Founded: s.Founded, ClusterCIDR: s.ClusterCIDR, ServiceCIDR: s.ServiceCIDR,
		CustomDomain: s.CustomDomain,
	}
	for i, into := range []**x509.Certificate{&cluster.CA, &cluster.otherCA}[:len(s.CAs)] {
		var err error
		if *into, err = x509.ParseCertificate(s.CAs[i]); err != nil {
			return nil, nil, fmt.Errorf("CA certificate: %w", err)
		}
	}
	leaf, err := x509.ParseCertificate(s.Certificate)
	if err != nil {
		return nil, nil, fmt.Errorf("the guest's certificate: %w", err)
	}
	// Verified within its validity: a guest replaces an expired certificate when it returns.
	got, err := cluster.VerifyPeer(leaf.NotAfter.Add(-time.Second), []*x509.Certificate{leaf}, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return nil, nil, err
	}
	if !got.Guest || got.PeerID != peerID || got.Name != name {
		return nil, nil, fmt.Errorf("the certificate of %s (%s) is not that of the guest %s (%s)", got.Name, got.PeerID, name, peerID)
	}
	return cluster, leaf, nil
}

// Guest reports whether this peer is a guest. A guest's Cluster has the CAs and the CIDRs, and no key.
func (p *Peer) Guest() bool { return p.guest.Load() != nil }

// GuestState is what this guest was last given, nil for a full peer. It must not be changed.
func (p *Peer) GuestState() *GuestState { return p.guest.Load() }

// Trusts reports whether this peer may communicate with another. A guest pins the IDs of the full peers, because an attacker with the CA's
// key can sign a certificate for any other ID.
func (p *Peer) Trusts(other PeerCertificate) bool {
	state := p.guest.Load()
	return state == nil || !other.Guest && slices.ContainsFunc(state.Trusted, func(c Contact) bool { return c.ID == other.PeerID })
}

// SetTrusted replaces and stores the peers that this guest talks to. The new list is in use even if it could not be stored. An empty list is ignored:
// it would cut the guest off for good.
func (p *Peer) SetTrusted(trusted []Contact) error {
	p.renewal.Lock()
	defer p.renewal.Unlock()
	state, trusted := p.guest.Load(), sortedContacts(trusted)
	if state == nil || len(trusted) == 0 || slices.Equal(state.Trusted, trusted) {
		return nil
	}
	next := *state
	next.Trusted = trusted
	p.guest.Store(&next)
	return p.saveGuest(&next)
}

// AdoptGuest makes offered the guest's state, even if the state cannot be stored. GuestState keeps returning the same pointer unless
// something changed. A state from a peer with older keys is ignored. The current certificate is kept until it is due for renewal by the
// cluster's clock, or the offered certificate is from another CA.
func (p *Peer) AdoptGuest(offered *GuestState) error {
	p.renewal.Lock()
	defer p.renewal.Unlock()
	have := p.guest.Load()
	if have == nil || offered.ClusterID != have.ClusterID {
		return fmt.Errorf("this peer is not a guest of cluster %s", offered.ClusterID)
	}
	if offered.Generation < have.Generation {
		return nil
	}
	_, leaf, err := offered.open(p.ID, p.Name)
	if err != nil {
		return fmt.Errorf("the cluster's response is unusable: %w", err)
	}
	state := *offered
	if slices.Equal(leaf.AuthorityKeyId, p.Certificate().Leaf.AuthorityKeyId) && !p.due(leaf.NotBefore.Add(backdate)) {
		state.Certificate = have.Certificate
	}
	changed := state.Generation != have.Generation || !slices.Equal(state.Certificate, have.Certificate) || !slices.Equal(state.Trusted, have.Trusted)
	if !changed && !p.unsaved {
		return nil
	}
	if err := p.useGuest(&state); err != nil {
		return err
	}
	return p.saveGuest(&state)
}

func (p *Peer) saveGuest(state *GuestState) error {
	err := writeGuest(p.dir, state)
	p.unsaved = err != nil
	return err
}

// MarkOutdated signals that this guest's state may be stale and should be refreshed.
func (p *Peer) MarkOutdated() {
	select {
	case p.outdated <- struct{}{}:
	default:
	}
}

// Outdated receives after MarkOutdated.
func (p *Peer) Outdated() <-chan struct{} { return p.outdated }

func (p *Peer) useGuest(state *GuestState) error {
	cluster, leaf, err := state.open(p.ID, p.Name)
	if err != nil {
		return err
	}
	p.cluster.Store(cluster)
	p.swap(cluster, leaf)
	p.guest.Store(state)
	return nil
}

func (p *Peer) loadGuest(f folder, m manifest) error {
	text, err := f.read(guestFile)
	if err != nil {
		return err
	}
	state := &GuestState{}
	if err := json.Unmarshal(text, state); err != nil {
		return f.damaged(guestFile, err)
	}
	if state.ClusterID != m.ClusterID {
		return f.damaged(guestFile, fmt.Errorf("it is of cluster %s, not of %s", state.ClusterID, m.ClusterID))
	}
	if err := p.useGuest(state); err != nil {
		return f.damaged(guestFile, err)
	}
	return nil
}

func writeGuest(dir string, state *GuestState) error {
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	return writeFile(dir, guestFile, text)
}

// CompleteGuest is Complete for a guest.
func (p *Pending) CompleteGuest(now time.Time, state *GuestState, name string) (*Peer, error) {
	m, err := p.writeGuest(state, name)
	if err != nil {
		return nil, err
	}
	return p.finish(now, m)
}

func (p *Pending) writeGuest(state *GuestState, name string) (manifest, error) {
	cluster, _, err := state.open(p.ID, name)
	if err != nil {
		return manifest{}, fmt.Errorf("the cluster's response is unusable: %w", err)
	}
	m := manifestOf(cluster, p.ID, name)
	m.Format, m.Sums = guestFormat, map[string]string{}
	// An interrupted join with a full peer's token may have left keys here.
	for _, file := range append([]string{keysFile, peerCertFile}, foundingFiles...) {
		if err := os.RemoveAll(filepath.Join(p.dir(), file)); err != nil {
			return m, err
		}
	}
	return m, writeGuest(p.dir(), state)
}
