package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"shoal/cli/client/stdio"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/protocol"
	"shoal/peer/maintenance/upgrade"
	"shoal/peer/wire/adminapi"
)

// slowCluster is a cluster as the peer "a" shows it. While the peer named slow restarts, the API is down. Afterwards the guests look lost for
// a minute, and are not listed at all in the first seconds.
type slowCluster struct {
	peers, guests []adminapi.PeerStatus
	slow          string
	api           *fake.Clientset

	mu       sync.Mutex
	replaced []string
	back     time.Time // when the slow peer's restart ends
}

const slowRestart = 100 * time.Second

func newSlowCluster(slow string, peers ...string) *slowCluster {
	c := &slowCluster{slow: slow, api: fake.NewSimpleClientset()}
	for _, name := range peers {
		c.peers = append(c.peers, adminapi.PeerStatus{PeerID: name, Name: name, State: "alive", Version: "e87ba6d"})
	}
	c.guests = []adminapi.PeerStatus{{PeerID: "edge", Name: "edge", State: "alive", Version: "e87ba6d", Guest: true}}
	c.api.PrependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		return c.sinceRestart() < 0, nil, errors.New("the API is down")
	})
	return c
}

// sinceRestart is negative during the slow restart, and long before it.
func (c *slowCluster) sinceRestart() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.back)
}

func (c *slowCluster) Status(context.Context) (*adminapi.Status, error) {
	status := &adminapi.Status{PeerID: "a", Peers: slices.Clone(c.peers), Guests: slices.Clone(c.guests)}
	switch since := c.sinceRestart(); {
	case since < 0 && c.slow == "a":
		return nil, errors.New("the peer is down")
	case since < 5*time.Second:
		status.Guests = nil
	case since < time.Minute:
		status.Guests[0].State = "failed"
	}
	return status, nil
}

func (c *slowCluster) Program(_ context.Context, id string) (*adminapi.Running, error) {
	if since := c.sinceRestart(); since < 0 && id == c.slow || since < time.Minute && id == "edge" {
		return nil, errors.New("unreachable")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.replaced, id) {
		return &adminapi.Running{Digest: "new", Last: &adminapi.Exchange{Digest: "new", Ended: true}}, nil
	}
	return &adminapi.Running{Digest: "old"}, nil
}

func (c *slowCluster) ReplaceProgram(ctx context.Context, id string, _ adminapi.Next) error {
	if id != "edge" {
		lease, err := c.api.CoordinationV1().Leases(metav1.NamespaceSystem).Get(ctx, upgradeLeaseName, metav1.GetOptions{})
		if err != nil || time.Since(lease.Spec.RenewTime.Time) > 5*time.Second {
			return errors.Join(errors.New("the Lease is not held"), err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replaced = append(c.replaced, id)
	if id == c.slow {
		c.back = time.Now().Add(slowRestart)
	}
	return nil
}

func (c *slowCluster) upgrade(ctx context.Context, t *testing.T) error {
	r := &rollingUpgrade{
		client: c, api: func() (kubernetes.Interface, error) { return c.api, nil }, say: t.Logf,
		programs: []upgrade.Program{{Path: os.DevNull, Digest: "new", Level: protocol.Current}},
	}
	cluster, err := r.begin(ctx)
	if err != nil {
		return err
	}
	return r.upgradeAll(ctx, cluster)
}

func TestUpgradeOutlastsASlowRestart(t *testing.T) {
	for name, test := range map[string]struct {
		slow        string
		peers, want []string
	}{
		"of the only peer":  {"a", []string{"a"}, []string{"a", "edge"}},
		"of its own host":   {"a", []string{"a", "b"}, []string{"b", "a", "edge"}},
		"of the only voter": {"b", []string{"a", "b"}, []string{"b", "a", "edge"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSlowCluster(test.slow, test.peers...)
				if err := c.upgrade(t.Context(), t); err != nil || !slices.Equal(c.replaced, test.want) {
					t.Errorf("upgraded %v, want %v: %v", c.replaced, test.want, err)
				}
			})
		})
	}
}

func TestUpgradeReportsAnInterruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSlowCluster("b", "a", "b")
		ctx, cancel := context.WithTimeout(t.Context(), slowRestart/2)
		defer cancel()
		if err := c.upgrade(ctx, t); !errors.Is(err, errInterrupted) || !slices.Equal(c.replaced, []string{"b"}) {
			t.Errorf("upgraded %v: %v", c.replaced, err)
		}
	})
}

func TestUpgradePlanNamesTheReleaseAndAPause(t *testing.T) {
	r := &rollingUpgrade{programs: []upgrade.Program{{Version: "0123abc", Digest: "new", Level: protocol.Current}}}
	cluster := upgrade.Cluster{
		Hosts:  []upgrade.Host{{ID: "a", Name: "a", Alive: true, Running: &adminapi.Running{Digest: "old"}}},
		Shards: []upgrade.Shard{{Leader: "a", Voters: []string{"a"}}},
	}
	var out strings.Builder
	if err := r.printPlan(cluster, nil, stdio.Streams{Out: &out}); err != nil {
		t.Fatal(err)
	}
	want := "restarts as 0123abc (" + protocol.Current.String() + "); it is the only voter of 1 shards, so the API pauses"
	if !strings.Contains(out.String(), want) {
		t.Errorf("the plan lacks %q:\n%s", want, &out)
	}
}

func TestUpgradeRefusesOldMembers(t *testing.T) {
	const old = "5825ebf"
	for name, test := range map[string]struct {
		change func(c *slowCluster) error
		want   string
	}{
		"a peer":  {func(c *slowCluster) error { c.peers[1].Version = old; return nil }, "b runs 0.6 or earlier"},
		"a guest": {func(c *slowCluster) error { c.guests[0].Version = old; return nil }, "edge runs 0.6 or earlier"},
		"a peer that is down": {func(c *slowCluster) error {
			c.peers[1].Version, c.peers[1].State = old, "not seen"
			return nil
		}, "has the steps. If b is down for good, keep its disk and run `peer delete node b`"},
		"a build between releases": {func(c *slowCluster) error {
			c.peers[1].Version = "0123abc"
			return c.api.Tracker().Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "b", Annotations: map[string]string{annotations.Peer: "b"}}})
		}, "b runs 0.6 or earlier"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newSlowCluster("", "a", "b")
			if err := test.change(c); err != nil {
				t.Fatal(err)
			}
			if err := c.upgrade(t.Context(), t); !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
			writes := slices.DeleteFunc(c.api.Actions(), func(a clienttesting.Action) bool { return a.GetVerb() == "list" })
			if len(writes) > 0 || len(c.replaced) > 0 {
				t.Errorf("the refusal made the requests %v, and upgraded %v", writes, c.replaced)
			}
		})
	}
}
