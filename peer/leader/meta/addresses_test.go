package meta

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/placement"
	"shoal/placement/pool"
)

func requesting(name, address string, port int32) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: name, Name: name, Annotations: map[string]string{"kube-vip.io/loadbalancerIPs": address}},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: port}}},
	}
}

// TestAddressesThroughAnUpgrade begins with a stored record of 0.6.
func TestAddressesThroughAnUpgrade(t *testing.T) {
	host := consensustest.NewHost(t, 1)
	all := records.New(host, time.Now)
	book := all.AddressBook()
	released := store.Op{Key: "/shoal/addresses/10.9.0.1", Value: []byte(`{"kind":"Service","namespace":"old","name":"old","holder":"p1"}`)}
	if _, err := host.Propose(t.Context(), consensus.MetaShard, store.Transaction{Ops: []store.Op{released}}); err != nil {
		t.Fatal(err)
	}
	if err := book.SetPool(t.Context(), pool.Pool{pool.RangeOf(netip.MustParsePrefix("10.9.0.0/29"))}); err != nil {
		t.Fatal(err)
	}
	var events sync.Map
	a := &Addresses{
		Host: host, Records: all, Given: new(feed.Latest[records.Addresses]), Balancers: new(feed.Latest[[]*corev1.Service]),
		Refused: new(feed.Latest[map[pool.Owner]string]), Log: slog.New(slog.DiscardHandler),
		Current: func(context.Context, string) bool { return true },
		Event:   func(e placement.Event) { events.Store(e.Regarding.GetName(), e.Reason+": "+e.Message) },
	}
	old, one, two := requesting("old", "10.9.0.5", 80), requesting("one", "10.9.0.2", 53), requesting("two", "10.9.0.2", 54)
	a.Balancers.Set([]*corev1.Service{old, one, two})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = a.Run(t.Context()) })
	running.Go(func() {
		book.Follow(t.Context(), func() {
			if addresses, err := book.Read(t.Context(), consensus.Local); err == nil {
				a.Given.Set(addresses)
			}
		})
	})
	await := func(address, owners, name, event string) {
		t.Helper()
		polling.Soon(t, address+" belongs to "+owners, func(context.Context) error {
			addresses, _ := a.Given.Get()
			given := addresses.Given[netip.MustParseAddr(address)]
			message, _ := events.Load(name)
			if got := fmt.Sprint(given.Owners(), given.Holder); got != owners || !strings.Contains(fmt.Sprint(message), event) {
				return fmt.Errorf("it belongs to %s, and %s has the event %v", got, name, message)
			}
			return nil
		})
	}
	await("10.9.0.1", "[Service old/old]p1", "old", "RequestedAddressNotAssigned: The Service requests 10.9.0.5, but keeps 10.9.0.1")
	await("10.9.0.2", "[Service one/one Service two/two]", "", "")
	if err := book.Hold(t.Context(), netip.MustParseAddr("10.9.0.2"), "p2"); err != nil {
		t.Fatal(err)
	}
	a.Balancers.Set([]*corev1.Service{old, two})
	await("10.9.0.2", "[Service two/two]p2", "", "")
	await("10.9.0.1", "[Service old/old]p1", "", "")
}
