package stream

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
	"shoal/mesh/membership"
	"shoal/peer/pki"
	"shoal/peer/state/feed"
	"shoal/peer/transport"
)

var quiet = slog.New(slog.DiscardHandler)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// runInBackground runs a loop until the test ends or stop is called.
func runInBackground(t testing.TB, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			t.Error(err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	polling.Soon(t, what, func(context.Context) error {
		if !holds() {
			return errors.New("not yet")
		}
		return nil
	})
}

type knownRoster struct{ membership.Table }

func (*knownRoster) Known() <-chan struct{} {
	known := make(chan struct{})
	close(known)
	return known
}

// cluster has feeders and guests with real certificates, on the loopback interface.
type cluster struct {
	t        *testing.T
	keys     *pki.Cluster
	store    *consensus.Host
	roster   knownRoster
	contacts []pki.Contact
	names    sync.Map // of guests, by peer ID
	own      sync.Map // what Server.Own was told, by node and pod name
}

func newCluster(t *testing.T, store *consensus.Host) *cluster {
	keys, err := pki.Found(time.Now(), netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16"))
	check(t, err)
	return &cluster{t: t, keys: keys, store: store}
}

func (c *cluster) link(self *pki.Peer) *transport.Link {
	link, err := transport.Open(transport.Config{Identity: self, Listen: "127.0.0.1", Logger: quiet, Resolve: func(id string) (string, error) {
		address, _ := c.roster.Address(id)
		return address.String(), nil
	}})
	check(c.t, err)
	runInBackground(c.t, link.Run)
	return link
}

type feeder struct {
	*Server
	id   string
	stop func()
}

func (c *cluster) feeder(name, zone string, host feed.Source) *feeder {
	pending, err := pki.Prepare(c.t.TempDir())
	check(c.t, err)
	self, err := pending.Found(time.Now(), c.keys, name, []netip.Addr{netip.MustParseAddr("127.0.0.1")})
	check(c.t, err)
	link := c.link(self)
	listener, err := link.ListenFor(Service, transport.TrustedAndGuests)
	check(c.t, err)
	address := netip.MustParseAddrPort(link.Addr().String())
	c.contacts = append(c.contacts, pki.Contact{ID: self.ID, Address: address})
	c.roster.Set(membership.Member{PeerID: self.ID, Name: name, Address: address, Status: membership.Alive, Tags: membership.Tags{Zone: zone}})
	s := &Server{Host: host, Roster: &c.roster, Log: quiet}
	s.NodeOf = func(conn net.Conn) (string, bool) {
		name, ok := c.names.Load(conn.(*transport.Conn).PeerID())
		return fmt.Sprint(name), ok
	}
	s.Own = func(node string, pod feed.Object, gone bool) { c.own.Store(node+" "+pod.GetName(), !gone) }
	return &feeder{s, self.ID, runInBackground(c.t, func(ctx context.Context) error { return s.Serve(ctx, listener) })}
}

// host is a guest's identity and port. While a feeder is in blocked, the guest's connections to it deliver nothing, and report no error.
type host struct {
	id      string
	link    *transport.Link
	blocked sync.Map
	feeders atomic.Pointer[[]string]
}

func (c *cluster) host(name string, feeders ...*feeder) *host {
	pending, err := pki.Prepare(c.t.TempDir())
	check(c.t, err)
	der, err := pending.Request()
	check(c.t, err)
	csr, err := x509.ParseCertificateRequest(der)
	check(c.t, err)
	leaf, err := c.keys.SignGuest(time.Now(), csr, name)
	check(c.t, err)
	self, err := pending.CompleteGuest(time.Now(), c.keys.StateFor(leaf, netip.MustParsePrefix("10.32.9.0/24"), c.contacts), name)
	check(c.t, err)
	c.names.Store(self.ID, name)
	h := &host{id: self.ID, link: c.link(self)}
	h.knows(feeders...)
	return h
}

func (h *host) knows(feeders ...*feeder) {
	var ids []string
	for _, f := range feeders {
		ids = append(ids, f.id)
	}
	h.feeders.Store(&ids)
}

type blockable struct {
	net.Conn
	blocked func() bool
}

func (b blockable) Read(p []byte) (int, error) {
	for {
		if n, err := b.Conn.Read(p); err != nil || !b.blocked() {
			return n, err
		}
	}
}

func (h *host) start(t *testing.T, file string) (client *Client, stop func()) {
	client = NewClient(ClientConfig{
		PeerID: h.id, Zone: "east", File: file, Log: quiet, Known: func() []string { return *h.feeders.Load() },
		Dial: func(ctx context.Context, id, service string) (net.Conn, error) {
			conn, err := h.link.Dial(ctx, id, service)
			return blockable{conn, func() bool { _, blocked := h.blocked.Load(id); return blocked }}, err
		},
	})
	return client, runInBackground(t, client.Run)
}

func feederOf(c *Client) string {
	id, _ := c.Feeder()
	return id
}

// put stores an object as JSON, a string as it is, and deletes for nil.
func (c *cluster) put(shard uint64, key string, object any) store.Revision {
	c.t.Helper()
	value, err := json.Marshal(object)
	check(c.t, err)
	if text, ok := object.(string); ok {
		value = []byte(text)
	}
	op := store.Op{Key: key, Value: value}
	if object == nil {
		op = store.Op{Key: key, Delete: true}
	}
	result, err := c.store.Propose(c.t.Context(), shard, store.Transaction{Ops: []store.Op{op}})
	check(c.t, err)
	return result.Revision
}

func (c *cluster) putPod(namespace, name, node string, change func(*corev1.Pod)) store.Revision {
	c.t.Helper()
	pod := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name)},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Args: []string{"password-of-" + name}}}},
	}
	if change != nil {
		change(pod)
	}
	return c.put(1, feed.Pods+namespace+"/"+name, pod)
}

// read lists a prefix after a barrier, which is tried again while the store or the stream is busy.
func read(t *testing.T, c *Client, shard uint64, opts consensus.ListOptions) map[string]store.KV {
	t.Helper()
	found := map[string]store.KV{}
	polling.Soon(t, "a barrier passes", func(ctx context.Context) error {
		list, err := c.List(ctx, shard, opts, consensus.Linearizable)
		for _, kv := range list.KVs {
			found[kv.Key[len(opts.Prefix):]] = kv
		}
		return err
	})
	return found
}

var allPods = consensus.ListOptions{Prefix: feed.Pods}
