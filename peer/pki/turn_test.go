package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// step is the next step of a kind, which must be due.
func step(t *testing.T, c *Cluster, kind Kind, now time.Time) *Cluster {
	t.Helper()
	next, err := c.Next(kind, now)
	if err != nil || next == nil {
		t.Fatalf("%s is %q and goes no further: %v", kind, c.Turn(kind).Phase, err)
	}
	return next
}

// TestNoPeerIsCutOffByAStep: a peer that is one step behind or ahead still knows the others, reads what they seal, and is understood.
func TestNoPeerIsCutOffByAStep(t *testing.T) {
	for _, kind := range Kinds {
		t.Run(string(kind), func(t *testing.T) {
			now := noon
			before := newCluster(t, noon)
			next, err := before.Begin(kind, now)
			if err != nil {
				t.Fatal(err)
			}
			for phases := []Phase{Settled}; ; phases = append(phases, next.Turn(kind).Phase) {
				understand(t, before, next, now)
				understand(t, next, before, now)
				if next.Turn(kind).Phase == Settled {
					if want := len(phases); next.Turn(kind).Number != 2 || kind == KeyCA && want != 5 || kind != KeyCA && want != 4 {
						t.Errorf("after %q the key in use is number %d", phases, next.Turn(kind).Number)
					}
					return
				}
				now = next.Due(kind)
				if early, err := next.Next(kind, now.Add(-time.Second)); early != nil || err != nil {
					t.Errorf("%q ends before it is due: %v", next.Turn(kind).Phase, err)
				}
				before, next = next, step(t, next, kind, now)
			}
		})
	}
}

// understand proves that a peer with the keys of one cluster can live with what one with those of the other makes.
func understand(t *testing.T, one, other *Cluster, now time.Time) {
	t.Helper()
	maker, _ := newPeer(t, other, "alpha", now)
	if _, err := one.VerifyPeer(now, []*x509.Certificate{maker.Certificate().Leaf}, x509.ExtKeyUsageClientAuth); err != nil {
		t.Errorf("a peer is not known: %v", err)
	}
	if !bytes.Equal(one.GossipKeys()[0], other.GossipKeys()[0]) && !bytes.Equal(one.GossipKeys()[len(one.GossipKeys())-1], other.GossipKeys()[0]) {
		t.Error("gossip is not understood")
	}
	if one.EncryptionKeys()[other.Turn(KeyEncryption).Number] == nil {
		t.Error("Secrets cannot be read")
	}
	known := false
	for _, key := range one.AccountKeys() {
		known = known || key.Equal(other.ServiceAccountKey.Public())
	}
	if !known {
		t.Error("tokens of service accounts are not believed")
	}
	text, _, err := other.Admin(now)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := decodeCertificate(text)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: one.CAPool(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		t.Errorf("an administrator is not known: %v", err)
	}
	sealed, err := other.Seal()
	if err != nil {
		t.Fatal(err)
	}
	if opened, err := one.Open(sealed); err != nil || opened.Generation != other.Generation {
		t.Errorf("the keys cannot be read: %v", err)
	}
}

// TestOldKubeconfigsLastUntilTheyEnd: they know the old CA alone, so that is the one that peers show until everything it signed has ended.
func TestOldKubeconfigsLastUntilTheyEnd(t *testing.T) {
	old := newCluster(t, noon)
	c, err := old.Begin(KeyCA, noon)
	if err != nil {
		t.Fatal(err)
	}
	for c.Turn(KeyCA).Phase != Kept {
		c = step(t, c, KeyCA, c.Due(KeyCA))
	}
	last := noon.Add(AdminCertificateLife)
	if due := c.Due(KeyCA); due.Before(last) {
		t.Errorf("the old CA goes on %s, its last certificate ends on %s", due, last)
	}
	peer, _ := newPeer(t, c, "alpha", last)
	if _, err := peer.Certificate().Leaf.Verify(x509.VerifyOptions{Roots: old.CAPool(), CurrentTime: last, DNSName: "alpha"}); err != nil {
		t.Errorf("an old kubeconfig does not know the API: %v", err)
	}
	hurried := c.Hurry(KeyCA)
	if next := step(t, hurried, KeyCA, noon.Add(time.Minute)); next.Turn(KeyCA).Phase != Leaving {
		t.Errorf("in a hurry it is %q", next.Turn(KeyCA).Phase)
	}
}

// TestCondemnedKeysGo: also a new one that had just been made, and no succession leads away from them.
func TestCondemnedKeysGo(t *testing.T) {
	c, err := newCluster(t, noon).Begin(KeyCA, noon)
	if err != nil {
		t.Fatal(err)
	}
	stolen := c
	c = c.Condemn()
	now := noon
	for range 20 {
		for _, kind := range Kinds {
			if next, err := c.Next(kind, now); err != nil {
				t.Fatal(err)
			} else if next != nil {
				c = next
			}
		}
		now = now.Add(notice)
	}
	if c.Turning() || c.Condemned() {
		t.Fatalf("after %s, %+v", now.Sub(noon), c.turns)
	}
	for kind, number := range map[Kind]int{KeyCA: 3, KeyGossip: 2, KeyEncryption: 2, KeyTokens: 2} {
		if c.Turn(kind).Number != number {
			t.Errorf("%s is number %d, want %d", kind, c.Turn(kind).Number, number)
		}
	}
	thief, _ := newPeer(t, stolen, "alpha", now)
	if _, err := c.VerifyPeer(now, []*x509.Certificate{thief.Certificate().Leaf}, x509.ExtKeyUsageClientAuth); err == nil {
		t.Error("the stolen CA's certificates count")
	}
	for _, link := range c.links {
		if from, err := x509.ParseCertificate(link.From); err != nil || PinOf(from) == PinOf(stolen.CA) || PinOf(from) == PinOf(stolen.otherCA) {
			t.Errorf("the stolen CA names a successor: %v", err)
		}
	}
}

// TestNewKeysSurviveTheDisk: and older versions refuse the directory.
func TestNewKeysSurviveTheDisk(t *testing.T) {
	cluster := newCluster(t, noon)
	peer, dir := newPeer(t, cluster, "alpha", noon)
	next, err := cluster.Begin(KeyEncryption, noon)
	if err != nil {
		t.Fatal(err)
	}
	full := filepath.Join(dir, dirName, keysFile)
	if err := os.MkdirAll(filepath.Join(full, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	if changed, err := peer.Adopt(noon, next); changed || err == nil || peer.Cluster().Generation != 0 {
		t.Errorf("keys that cannot be written down were taken: %v", err)
	}
	if err := os.RemoveAll(full); err != nil {
		t.Fatal(err)
	}
	if changed, err := peer.Adopt(noon, next); !changed || err != nil {
		t.Fatal(err)
	}
	if changed, err := peer.Adopt(noon, cluster); changed || err != nil {
		t.Errorf("older keys were taken: %v", err)
	}
	read, err := Load(dir, noon)
	if err != nil || read.Cluster().Generation != next.Generation || len(read.Cluster().EncryptionKeys()) != 2 || read.ID != peer.ID {
		t.Fatalf("%v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, dirName, encryptionFile)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the founding's key is still there: %v", err)
	}
	text, err := os.ReadFile(filepath.Join(dir, dirName, manifestFile))
	if err != nil || !strings.Contains(string(text), `"format": 2`) {
		t.Errorf("%s, %v", text, err)
	}
	damaged := bytes.Replace(readFile(t, full), []byte(`"gossipKey":"`), []byte(`"gossipKey":"A`), 1)
	if err := os.WriteFile(full, damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(dir, noon); err == nil || !strings.Contains(err.Error(), "keys.json is damaged") {
		t.Errorf("%v", err)
	}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestAClusterThatWasOffWhenItsCAEnded comes up, and gets another one.
func TestAClusterThatWasOffWhenItsCAEnded(t *testing.T) {
	cluster := newCluster(t, noon)
	_, first := newPeer(t, cluster, "alpha", noon)
	_, second := newPeer(t, cluster, "beta", noon)
	late := noon.Add(caLife + 365*24*time.Hour)
	var peers []*Peer
	for _, dir := range []string{first, second} {
		peer, err := Load(dir, late)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := peer.Ensure(late, []netip.Addr{homeAddress}); err != nil {
			t.Fatal(err)
		}
		peers = append(peers, peer)
	}
	if _, err := cluster.VerifyPeer(late, []*x509.Certificate{peers[0].Certificate().Leaf}, x509.ExtKeyUsageClientAuth); err != nil {
		t.Errorf("the peers do not know each other: %v", err)
	}
	next, err := cluster.Begin(KeyCA, late)
	if err != nil {
		t.Fatal(err)
	}
	now := late
	for next.Turning() {
		now = now.Add(notice)
		next = step(t, next, KeyCA, now)
	}
	if _, err := peers[1].Adopt(now, next); err != nil {
		t.Fatal(err)
	}
	if _, err := peers[1].Certificate().Leaf.Verify(x509.VerifyOptions{Roots: next.CAPool(), CurrentTime: now, DNSName: "beta"}); err != nil {
		t.Errorf("users do not know the API: %v", err)
	}
}

func FuzzKeysOfOthers(f *testing.F) {
	c, err := Found(noon, podRange, serverRange)
	if err != nil {
		f.Fatal(err)
	}
	for _, kind := range Kinds {
		if c, err = c.Begin(kind, noon); err != nil {
			f.Fatal(err)
		}
	}
	text, err := json.Marshal(c)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Add(bytes.Replace(text, []byte(`"accepted"`), []byte(`""`), 1))
	f.Add(bytes.Replace(text, []byte(`"other"`), []byte(`"another"`), 1))
	f.Add([]byte(`{"replaced":{"turns":{"ca":{}}}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		read := &Cluster{}
		if read.UnmarshalJSON(text) != nil {
			return
		}
		for _, kind := range Kinds {
			if _, err := read.Next(kind, noon.Add(time.Hour)); err != nil && !errors.Is(err, ErrTurning) {
				t.Errorf("%s: %v", kind, err)
			}
		}
	})
}
