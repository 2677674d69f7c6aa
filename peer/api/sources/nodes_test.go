package sources_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
	"shoal/peer/api/sources"
	"shoal/peer/state/feed"
	"shoal/peer/state/projection"
)

// TestNodeInformer runs on a peer with the replica and on one without.
func TestNodeInformer(t *testing.T) {
	network, configure := consensustest.NewNetwork(), func(c *consensus.Config) { c.DataShards, c.Projections = 1, projection.ForStore() }
	holder := network.Open(t, "a", t.TempDir(), configure)
	consensustest.Found(t, holder)
	for _, host := range []*consensus.Host{holder, network.Open(t, "b", t.TempDir(), configure)} {
		write := func(name, rack string) {
			op := store.Op{Key: feed.Nodes + name, Delete: true}
			if rack != "" {
				op = store.Op{Key: op.Key, Value: fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Node", "metadata": {"name": %q, "uid": "u",
					"labels": {"rack": %q}}, "status": {"allocatable": {"cpu": "2"}, "images": [{"names": ["i"]}]}}`, name, rack)}
			}
			must(holder.Propose(t.Context(), consensus.MetaShard, store.Transaction{Ops: []store.Op{op}}))(t)
		}
		write("one", "1")
		factory := informers.NewSharedInformerFactory(admin, 0)
		sources.ProvideNodes(factory, host, slog.New(slog.DiscardHandler))
		lister := factory.Core().V1().Nodes().Lister()
		factory.Start(t.Context().Done())
		t.Cleanup(factory.Shutdown)
		has := func(want string) {
			polling.Soon(t, want, func(context.Context) error {
				got := ""
				for _, n := range must(lister.List(labels.Everything()))(t) {
					got += fmt.Sprint(n.Name, " ", n.UID, " ", n.Labels, " ", n.Status.Allocatable.Cpu(), " ", n.Status.Images)
				}
				if got != want {
					return fmt.Errorf("the informer has %q", got)
				}
				return nil
			})
		}
		has("one u map[rack:1] 2 []")
		write("one", "2")
		has("one u map[rack:2] 2 []")
		write("two", "3")
		write("one", "")
		has("two u map[rack:3] 2 []")
		write("two", "")
	}
}
