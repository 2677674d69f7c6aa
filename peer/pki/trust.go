package pki

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"shoal/internal/atomicfile"
)

// Promote turns the identity on disk into that of a full peer with the same key. The peer must be loaded again. The manifest is written last, so a
// crash leaves a guest.
func (p *Peer) Promote(now time.Time, cluster *Cluster, address netip.Addr) error {
	p.renewal.Lock()
	defer p.renewal.Unlock()
	f, err := openDir(p.dir)
	if err != nil {
		return err
	}
	old, err := f.manifest()
	if err != nil {
		return err
	}
	leaf, err := cluster.signPeer(now, &p.key.PublicKey, p.ID, p.Name, []netip.Addr{address})
	if err != nil {
		return err
	}
	m := manifestOf(cluster, p.ID, p.Name)
	if m.Sums, err = writeCluster(p.dir, cluster); err != nil {
		return err
	}
	m.Sums[peerKeyFile], m.Sums[wireGuardFile] = old.Sums[peerKeyFile], old.Sums[wireGuardFile]
	if err := writeFile(p.dir, peerCertFile, encodeCertificate(leaf.Raw)); err != nil {
		return err
	}
	if err := m.write(p.dir); err != nil {
		return err
	}
	return os.Remove(filepath.Join(p.dir, guestFile))
}

// StageGuest prepares, beside this full peer's identity, that of a guest with the same name, and returns the guest's ID. The guest has a new key,
// because the old ID is revoked. It keeps the WireGuard key, which no other host knows, so that tunnels stay up.
func (p *Peer) StageGuest(now time.Time, podRange netip.Prefix, trusted []Contact) (guestID string, err error) {
	dataDir := filepath.Dir(p.dir)
	// An earlier attempt may have reached the cluster's records without a response.
	if staged := StagedGuest(dataDir); staged != nil && staged.Name == p.Name {
		return staged.ID, staged.SetTrusted(trusted)
	}
	pending := &Pending{dataDir: dataDir, WireGuard: p.WireGuard}
	if err := errors.Join(os.RemoveAll(pending.dir()), os.Mkdir(pending.dir(), 0o700)); err != nil {
		return "", err
	}
	if pending.key, _, err = writeOwnKeys(pending.dir()); err != nil {
		return "", err
	}
	if err := writeFile(pending.dir(), wireGuardFile, []byte(p.WireGuard.String()+"\n")); err != nil {
		return "", err
	}
	if pending.ID, err = PeerID(pending.key.Public()); err != nil {
		return "", err
	}
	cluster := p.Cluster()
	leaf, err := cluster.signGuest(now, &pending.key.PublicKey, pending.ID, p.Name)
	if err != nil {
		return "", err
	}
	m, err := pending.writeGuest(cluster.StateFor(leaf, podRange, trusted), p.Name)
	if err != nil {
		return "", err
	}
	return pending.ID, errors.Join(pending.writeManifest(m), atomicfile.SyncDir(dataDir))
}

// StagedGuest is the identity that StageGuest has completed in a data directory, nil if there is none.
func StagedGuest(dataDir string) *Peer {
	if _, err := os.Stat(filepath.Join(dataDir, dirName)); err != nil {
		return nil // the files are of an interrupted join
	}
	if staged, err := load(filepath.Join(dataDir, pendingName), time.Now()); err == nil && staged.Guest() {
		return staged
	}
	return nil
}

// UseStagedGuest replaces the full peer's identity by the staged guest's. It can be repeated after a crash.
func UseStagedGuest(dataDir string) error {
	staged, used := filepath.Join(dataDir, pendingName), filepath.Join(dataDir, dirName)
	if _, err := os.Stat(staged); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := os.RemoveAll(used); err != nil {
		return err
	}
	return errors.Join(os.Rename(staged, used), atomicfile.SyncDir(dataDir))
}

// NewestCA is the number of the newest CA, also if it is not in use yet.
func (c *Cluster) NewestCA() int {
	turn := c.Turn(KeyCA)
	if turn.Other != nil {
		return max(turn.Number, turn.Other.Number)
	}
	return turn.Number
}

// KeysKnownTo reports whether a guest was once a full peer, and the keys that it held have not been marked as compromised yet (see Condemn).
func (c *Cluster) KeysKnownTo(guest PeerRecord) bool { return guest.KnewCA > c.Turn(KeyCA).Condemned }
