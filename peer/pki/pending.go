package pki

import (
	"crypto/ecdsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"shoal/internal/atomicfile"
)

// Pending is a peer that has its own keys but no cluster yet. The keys are stored, so that a join that is retried after a crash has the
// same peer ID and is not refused because its name is taken.
type Pending struct {
	// ID is the ID the peer is going to have.
	ID        string
	WireGuard WireGuardKey
	dataDir   string
	key       *ecdsa.PrivateKey
}

// Prepare generates the peer's own keys in the data directory, or loads those of an earlier attempt. It refuses a directory that has an identity.
func Prepare(dataDir string) (*Pending, error) {
	if _, err := os.Stat(filepath.Join(dataDir, dirName)); err == nil {
		return nil, fmt.Errorf("%s already belongs to a cluster: start without addresses to resume, or choose another --data-dir", dataDir)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	dir := filepath.Join(dataDir, pendingName)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	f, err := openDir(dir)
	if err != nil {
		return nil, err
	}
	p := &Pending{dataDir: dataDir}
	if p.key, p.WireGuard, err = f.ownKeys(); err != nil {
		if p.key, p.WireGuard, err = writeOwnKeys(dir); err != nil {
			return nil, err
		}
	}
	p.ID, err = PeerID(p.key.Public())
	return p, err
}

func writeOwnKeys(dir string) (*ecdsa.PrivateKey, WireGuardKey, error) {
	key, err := newKey()
	if err != nil {
		return nil, WireGuardKey{}, err
	}
	wireGuard, err := NewWireGuardKey()
	if err != nil {
		return nil, WireGuardKey{}, err
	}
	text, err := encodeKey(key)
	if err != nil {
		return nil, WireGuardKey{}, err
	}
	err = errors.Join(
		writeFile(dir, peerKeyFile, text),
		writeFile(dir, wireGuardFile, []byte(wireGuard.String()+"\n")))
	return key, wireGuard, err
}

// Request is the certificate request (DER) of the peer's key.
func (p *Pending) Request() ([]byte, error) { return newRequest(p.key) }

// Found completes the peer as the first of a new cluster.
func (p *Pending) Found(now time.Time, cluster *Cluster, name string, addresses []netip.Addr) (*Peer, error) {
	leaf, err := cluster.signPeer(now, &p.key.PublicKey, p.ID, name, addresses)
	if err != nil {
		return nil, err
	}
	return p.complete(now, cluster, name, leaf, true)
}

// Complete makes the peer a member of the cluster that signed its certificate. It is atomic: the data directory has no identity or a complete one.
func (p *Pending) Complete(now time.Time, cluster *Cluster, name string, leaf *x509.Certificate) (*Peer, error) {
	return p.complete(now, cluster, name, leaf, false)
}

func (p *Pending) complete(now time.Time, cluster *Cluster, name string, leaf *x509.Certificate, founder bool) (*Peer, error) {
	peer, err := cluster.VerifyPeer(now, []*x509.Certificate{leaf}, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return nil, fmt.Errorf("the cluster's response is unusable: %w", err)
	}
	if peer.PeerID != p.ID || peer.Name != name {
		return nil, fmt.Errorf("the cluster's response is unusable: it holds a certificate for %s (%s), not for %s "+
			"(%s)", peer.Name, peer.PeerID, name, p.ID)
	}
	m := manifestOf(cluster, p.ID, name)
	m.Founder = founder
	if m.Sums, err = writeCluster(p.dir(), cluster); err != nil {
		return nil, err
	}
	if err := writeFile(p.dir(), peerCertFile, encodeCertificate(leaf.Raw)); err != nil {
		return nil, err
	}
	return p.finish(now, m)
}

func (p *Pending) dir() string { return filepath.Join(p.dataDir, pendingName) }

// writeManifest adds the sums of the peer's own keys.
func (p *Pending) writeManifest(m manifest) error {
	f, err := openDir(p.dir())
	if err != nil {
		return err
	}
	if _, _, err := f.ownKeys(); err != nil {
		return err
	}
	m.Sums[peerKeyFile], m.Sums[wireGuardFile] = f.sums[peerKeyFile], f.sums[wireGuardFile]
	return m.write(f.path)
}

// finish makes the pending directory the identity.
func (p *Pending) finish(now time.Time, m manifest) (*Peer, error) {
	if err := p.writeManifest(m); err != nil {
		return nil, err
	}
	if err := os.Rename(p.dir(), filepath.Join(p.dataDir, dirName)); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := atomicfile.SyncDir(p.dataDir); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	return Load(p.dataDir, now)
}
