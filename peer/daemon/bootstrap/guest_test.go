package bootstrap

import (
	"bytes"
	"crypto/x509"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/mesh/relay"
	"shoal/peer/daemon/config"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/peer/pki/kube"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/storekey"
)

func refused(t *testing.T, err error, reason string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("want %q, got: %v", reason, err)
	}
}

// holdsOnlyItsOwnKeys fails for any file in a data directory that a guest should not have.
func holdsOnlyItsOwnKeys(t *testing.T, dir string) {
	t.Helper()
	allowed := []string{
		"identity.json", "guest.json", "peer.key", "wireguard.key", "machine.json", "incarnation", "peers.json", "used-token", "address.json",
		"level",
	}
	check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		if !slices.Contains(allowed, entry.Name()) || entry.Name() != "peer.key" && bytes.Contains(must(os.ReadFile(path)), []byte("PRIVATE")) {
			t.Errorf("the guest has %s", path)
		}
		return nil
	}))
}

func TestGuestJoin(t *testing.T) {
	c := newCluster(t)
	e, cfg := c.guest("edge")
	c.admitted(e, true)
	holdsOnlyItsOwnKeys(t, cfg.DataDir)
	leaf := e.Self.Certificate().Leaf
	if len(leaf.DNSNames)+len(leaf.IPAddresses) > 0 || !slices.Contains(leaf.Subject.Organization, guest.Group) || !e.Self.Guest() {
		t.Errorf("the certificate has names %v, addresses %v and groups %v", leaf.DNSNames, leaf.IPAddresses, leaf.Subject.Organization)
	}
	if _, _, err := e.Self.Cluster().Admin(time.Now()); !errors.Is(err, pki.ErrGuest) {
		t.Errorf("a guest signs for an administrator: %v", err)
	}
	other, _ := c.guest("edge-2")
	own := e.Self.GuestState().PodRange
	if own == other.Self.GuestState().PodRange || own != must(c.records.PodRange(t.Context(), e.Self.ID, e.Self.Cluster().ClusterCIDR)) {
		t.Errorf("pod ranges %s and %s", own, other.Self.GuestState().PodRange)
	}
	if peers := must(c.records.Peers(t.Context())); len(peers) != 1 {
		t.Errorf("the full peers are %v", peers)
	}

	t.Run("return gives a guest no keys", func(t *testing.T) {
		_, err := e.Self.Returned(t.Context(), nil, c.first.address.String(), pki.Token{})
		refused(t, err, "not on the cluster's record")
		// A certificate for the guest's key that claims to be a full peer's, from a CA of the guest's own making.
		own := must(pki.Found(time.Now(), e.Self.Cluster().ClusterCIDR, e.Self.Cluster().ServiceCIDR))
		own.ID = e.Self.Cluster().ID
		forged := *e.Self.Certificate()
		defer func(genuine [][]byte) { e.Self.Certificate().Certificate = genuine }(forged.Certificate)
		request := must(x509.ParseCertificateRequest(must(x509.CreateCertificateRequest(nil, &x509.CertificateRequest{}, forged.PrivateKey))))
		e.Self.Certificate().Certificate = [][]byte{must(own.SignPeer(time.Now(), request, "alpha", nil)).Raw}
		_, err = e.Self.Returned(t.Context(), nil, c.first.address.String(), pki.Token{})
		refused(t, err, "not on the cluster's record")
		told := must(e.askAsGuest(t.Context()))
		if got := must(pki.ParsePeer(must(x509.ParseCertificate(told.Guest.Certificate)))); told.Cluster != nil || !got.Guest || got.Name != "edge" {
			t.Errorf("the forger gets %+v, and keys: %t", got, told.Cluster != nil)
		}
	})
	t.Run("a guest takes no name", func(t *testing.T) {
		c.register(pki.PeerRecord{PeerID: "00000000000000aa", Name: "down"})
		must(c.api.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "orphan"}}, metav1.CreateOptions{}))
		for _, name := range []string{"alpha", "down", "edge", "orphan"} {
			_, err := c.start(c.host(name))
			refused(t, err, "is taken")
			refused(t, err, "`peer leave` on it")
		}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db"}, Spec: corev1.PodSpec{NodeName: "awaited"}}
		pod.Labels = map[string]string{"pod-template-hash": "5d7"}
		pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(
			&metav1.ObjectMeta{Name: "db-5d7", UID: "1"}, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
		must(c.api.CoreV1().Pods("shop").Create(t.Context(), pod, metav1.CreateOptions{}))
		_, err := c.start(c.host("awaited"))
		refused(t, err, `pods are still bound to the name "awaited" (Deployment shop/db): remove nodeName`)
		check(t, c.api.CoreV1().Pods("shop").Delete(t.Context(), "db", metav1.DeleteOptions{}))
	})
	t.Run("a trusted host takes no guest's name", func(t *testing.T) {
		cfg := c.host("edge")
		cfg.Token = c.token(c.first, kube.TokenSecret)
		_, err := c.start(cfg)
		refused(t, err, "is taken")
	})
	t.Run("a witness is no guest", func(t *testing.T) {
		cfg := c.host("witness")
		cfg.Witness = true
		_, err := c.start(cfg)
		refused(t, err, "a witness holds replicas")
	})
	t.Run("a guest admits no host", func(t *testing.T) {
		cfg := c.host("lured")
		cfg.Addresses = []string{joinPort(t, e.Self)}
		_, err := c.start(cfg)
		refused(t, err, "is a guest")
	})
}

func TestRemovedPeerIsToldToKeepItsVolumes(t *testing.T) {
	cfg := config.Config{DataDir: t.TempDir()}
	refused(t, errRemoved(cfg), "empty "+cfg.DataDir+" except for "+filepath.Base(cfg.Dir().LocalVolumes())+"/ and copies/")
}

func TestGuestClaims(t *testing.T) {
	at := func(id, address string, behindNAT bool) pki.PeerRecord {
		return pki.PeerRecord{
			PeerID: id, Name: id, WireGuard: pki.WireGuardKey{id[0]}, Addresses: []netip.Addr{netip.MustParseAddr(address)}, BehindNAT: behindNAT,
		}
	}
	peers := []pki.PeerRecord{at("alpha", "192.0.2.1", false), at("branch", "192.168.1.2", true)}
	thief := at("guest", "192.0.2.9", false)
	thief.WireGuard = peers[0].WireGuard
	for _, c := range []struct {
		claimed    pki.PeerRecord
		from, want string
	}{
		{at("guest", "192.0.2.9", false), "198.51.100.1", ""},
		{at("guest", "192.0.2.1", false), "198.51.100.1", "belongs to peer alpha"},
		{at("guest", "192.0.2.1", true), "198.51.100.1", "belongs to peer alpha"},
		{at("guest", "192.0.2.1", false), "192.0.2.1", ""},
		{at("guest", "192.168.1.2", true), "198.51.100.1", ""},
		{at("guest", must(relay.Address("00000000000000aa")).String(), false), "198.51.100.1", "reserved"},
		{thief, "192.0.2.9", "WireGuard key of peer alpha"},
	} {
		if got := conflict(c.claimed, netip.MustParseAddr(c.from), peers); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%v from %s: %q, want %q", c.claimed.Addresses, c.from, got, c.want)
		}
	}
}

func TestGuestReturn(t *testing.T) {
	c := newCluster(t)
	e, cfg := c.guest("edge")
	resume := func(t *testing.T, cfg config.Config) *Entry {
		t.Helper()
		e, err := c.start(cfg)
		check(t, err)
		return e
	}
	record := func() pki.PeerRecord {
		return must(c.records.ChangeGuest(t.Context(), e.Self.ID, func(*pki.PeerRecord) {}))
	}

	t.Run("the certificate stays until it is due", func(t *testing.T) {
		if again := resume(t, cfg); !again.Self.Certificate().Leaf.Equal(e.Self.Certificate().Leaf) || again.GuestProblem() != "" {
			t.Errorf("another certificate, or a problem: %s", again.GuestProblem())
		}
	})
	t.Run("after its certificate has expired", func(t *testing.T) { // moby/moby#24132
		c.ahead.Store(int64(90 * 24 * time.Hour))
		defer c.ahead.Store(0)
		if until := resume(t, cfg).Self.Certificate().Leaf.NotAfter; !until.After(c.Now()) {
			t.Errorf("the certificate ends at %s", until)
		}
	})
	t.Run("a certificate from the future is replaced", func(t *testing.T) {
		if from := resume(t, cfg).Self.Certificate().Leaf.NotBefore; from.After(time.Now()) {
			t.Errorf("the certificate begins at %s", from)
		}
	})
	t.Run("address and version change, the zone does not", func(t *testing.T) {
		cfg.Advertise, cfg.Version = "127.0.0.2", "newer"
		rezoned := cfg
		rezoned.Zone = "north"
		refused(t, errors.New(resume(t, rezoned).GuestProblem()), "zone")
		if got := record(); got.Endpoint().Addr().String() != "127.0.0.2" || got.Version != "newer" || got.Zone != "" {
			t.Errorf("recorded: %+v", got)
		}
	})
	t.Run("a copy does not run beside the original", func(t *testing.T) {
		c.ahead.Store(int64(moveEvery))
		defer c.ahead.Store(0)
		c.admitted(e, true)
		original := c.open(e.Self)
		must(original.Listen(noderpc.Service))
		c.listening.Store(e.Self.ID, original.Addr().String())
		defer c.listening.Delete(e.Self.ID)
		clone := cfg
		clone.Advertise = "127.0.0.3"
		_, err := c.start(clone)
		refused(t, err, "already running")
	})
	t.Run("the holder of a stolen CA key is not believed", func(t *testing.T) {
		thief := c.serve("thief", c.first.self.Cluster())
		lured := cfg
		lured.Addresses = []string{thief.address.String()} // with the token that it joined with
		e := resume(t, lured)
		check(t, e.Self.SetTrusted([]pki.Contact{{ID: c.first.self.ID, Address: thief.address}}))
		e.Seeds = lured.Addresses
		_, err := e.askAsGuest(t.Context())
		refused(t, err, "does not know it")
	})
	t.Run("after the CA was replaced by a revocation", func(t *testing.T) {
		must(c.first.self.Adopt(time.Now(), rotated(c.first.self.Cluster())))
		self := resume(t, cfg).Self
		must(c.first.self.Cluster().VerifyPeer(time.Now(), []*x509.Certificate{self.Certificate().Leaf}, x509.ExtKeyUsageClientAuth))
		resume(t, cfg) // the token in its configuration pins the old CA
	})
	t.Run("after all full peers were replaced", func(t *testing.T) {
		heir := c.trusted("heir", rotated(c.first.self.Cluster()))
		check(t, c.records.RemovePeer(t.Context(), c.first.self.ID, "alpha"))
		c.first.link.Close()
		cfg.Addresses = []string{heir.address.String()}
		refused(t, errors.New(resume(t, cfg).GuestProblem()), "a new token")
		cfg.Token = c.token(heir, kube.GuestTokenSecret)
		if trusted := resume(t, cfg).Self.GuestState().Trusted; len(trusted) != 1 || trusted[0].ID != heir.self.ID {
			t.Errorf("trusted: %v", trusted)
		}
	})
}

// TestGuestRemoval: k3s-io/k3s#2770 (a deleted node keeps its access, also to a successor of its name) and #6054 (the name cannot be used again).
func TestGuestRemoval(t *testing.T) {
	c := newCluster(t)
	e, cfg := c.guest("edge")
	c.admitted(e, true)
	no, yes := func(string) bool { return false }, func(string) bool { return true }
	alive := func(id string) bool { return id == c.first.self.ID }
	if removed := must(c.records.RemoveGone(t.Context(), alive, no, yes)); len(removed) != 1 || removed[0].PeerID != e.Self.ID {
		t.Fatalf("removed: %v", removed)
	}
	if former, found, err := c.records.FormerGuest(t.Context(), "edge"); !found || former.TokenID != cfg.Token[:6] {
		t.Errorf("`peer revoke` finds %+v, %v", former, err)
	}
	successor, _ := c.guest("edge")
	c.admitted(successor, true)
	c.admitted(e, false)
	check(t, c.records.RemovePeer(t.Context(), e.Self.ID, "edge")) // a repeated removal spares the successor
	if owner := must(c.records.Owner(t.Context(), "edge")); owner != successor.Self.ID {
		t.Errorf("the name belongs to %q", owner)
	}
	e.Self.MarkOutdated()
	if err := e.KeepGuest(t.Context(), func() {}); !errors.As(err, new(Final)) {
		t.Errorf("the running guest: %v", err)
	}
	_, err := c.start(cfg)
	refused(t, err, "was removed")
}

func TestGuestPromotion(t *testing.T) {
	c := newCluster(t)
	must(c.first.self.Adopt(time.Now(), rotated(c.first.self.Cluster())))
	running, runningConfig := c.guest("running")
	off, offConfig := c.guest("off")
	for _, e := range []*Entry{running, off} {
		must(c.records.ChangeGuest(t.Context(), e.Self.ID, func(r *pki.PeerRecord) { r.Guest = false }))
		c.admitted(e, false)
	}
	running.Self.MarkOutdated()
	if err := running.KeepGuest(t.Context(), func() {}); !errors.Is(err, ErrTrustChanged) {
		t.Fatal(err)
	}
	for was, cfg := range map[*Entry]config.Config{running: runningConfig, off: offConfig} {
		cfg.Addresses, cfg.Token = nil, ""
		e, err := c.start(cfg)
		check(t, err)
		if e.Self.Guest() || e.Self.ID != was.Self.ID ||
			!bytes.Equal(e.Self.Cluster().EncryptionKey, c.first.self.Cluster().EncryptionKey) ||
			!slices.Contains(e.Seeds, c.first.address.String()) {
			t.Errorf("%s is not a full peer", cfg.Name)
		}
		if own := must(c.records.PodRange(t.Context(), e.Self.ID, e.Self.Cluster().ClusterCIDR)); own != was.Self.GuestState().PodRange {
			t.Errorf("%s has the pod range %s", cfg.Name, own)
		}
	}
}

// TestGuestDemotion: the CA is replaced before the demoted peer has restarted (moby/swarmkit#2238), and the peer may crash at each step.
func TestGuestDemotion(t *testing.T) {
	for _, reached := range []string{"the record", "the mark", "the identity"} {
		t.Run(reached, func(t *testing.T) {
			c := newCluster(t)
			cfg := c.host("beta")
			cfg.Token = c.token(c.first, kube.TokenSecret)
			old := must(c.start(cfg)).Self
			dir, keys := cfg.Dir(), old.Cluster()
			check(t, errors.Join(os.MkdirAll(dir.Store(), 0o700), os.WriteFile(filepath.Join(dir.Store(), "wal"), nil, 0o600),
				os.WriteFile(dir.Kubeconfig(), nil, 0o600), os.WriteFile(dir.AuditLog(), nil, 0o600)))
			record := must(c.records.Peers(t.Context()))[old.ID]
			record.Guest, record.KnewCA, record.PodRange = true, keys.NewestCA(), must(c.records.PodRange(t.Context(), old.ID, keys.ClusterCIDR))
			contacts := []pki.Contact{{ID: c.first.self.ID, Address: c.first.address}}
			record.PeerID = must(old.StageGuest(time.Now(), record.PodRange, contacts))
			if must(c.start(cfg)).Self.Guest() || must(old.StageGuest(time.Now(), record.PodRange, contacts)) != record.PeerID {
				t.Fatal("staging alone changes the identity, or a second attempt stages another")
			}
			check(t, errors.Join(c.records.Demote(t.Context(), old.ID, record), c.records.Demote(t.Context(), old.ID, record)))
			if reached != "the record" {
				check(t, dir.Set(datadir.Demoted))
			}
			if reached == "the identity" {
				check(t, os.RemoveAll(filepath.Join(cfg.DataDir, "identity")))
			}
			next := rotated(keys)
			must(c.first.self.Adopt(time.Now(), next))
			if !keys.KeysKnownTo(record) || next.KeysKnownTo(record) {
				t.Error("the rotation does not show")
			}

			e, err := c.start(cfg)
			check(t, err)
			holdsOnlyItsOwnKeys(t, cfg.DataDir)
			must(next.VerifyPeer(time.Now(), []*x509.Certificate{e.Self.Certificate().Leaf}, x509.ExtKeyUsageClientAuth))
			if e.Self.ID == old.ID || e.Self.WireGuard != old.WireGuard ||
				must(c.records.PodRange(t.Context(), e.Self.ID, keys.ClusterCIDR)) != record.PodRange {
				t.Errorf("the guest is %s, and was %s", e.Self.ID, old.ID)
			}
			if _, left, err := c.records.OnRecord(t.Context(), old.ID); !left {
				t.Errorf("the old key is not revoked: %v", err)
			}
		})
	}
}

func TestGuestsAfterRestore(t *testing.T) {
	if _, kept := storekey.Restore(storekey.Guests+"00000000000000aa", nil, "backup"); kept {
		t.Error("a guest's record outlasts its name and its pod range")
	}
	c := newCluster(t)
	// A guest that joined after the backup has a valid certificate, and is neither on record nor revoked.
	refused(t, c.revoked.Refuse(pki.PeerCertificate{PeerID: "00000000000000aa", Name: "edge", Guest: true}), "not registered")
}
