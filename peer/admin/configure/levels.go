package configure

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/protocol"
	"shoal/internal/warning"
	"shoal/mesh/membership"
	"shoal/peer/wire/setting"
)

// nodesTimeout keeps a slow API from delaying a setting that is already stored.
const nodesTimeout = 5 * time.Second

// warnOfOlderPeers names the peers that ignore a setting. That is no error: the setting is stored, and each applies it after its upgrade.
func (s Service) warnOfOlderPeers(ctx context.Context, entry *setting.Setting, progress func(string)) {
	if entry.Needs == 0 {
		return
	}
	peers := levels(s.Members.Members(), s.nodes(ctx))
	if err := peers.Require(protocol.Setting(entry.Name, entry.Needs)); err != nil {
		progress(warning.Unavailable.Linef("%s", err.Error()))
	}
}

// nodes returns nil on a witness, and if the API fails. Gossip alone then decides.
func (s Service) nodes(ctx context.Context) []corev1.Node {
	serving, err := s.Serving()
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	list, err := serving.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil
	}
	return list.Items
}

// levels completes gossip with the Nodes, which have the guests.
func levels(members []membership.Member, nodes []corev1.Node) protocol.Peers {
	peers := membership.Levels(members)
	for i := range nodes {
		node := &nodes[i]
		if _, isMember := peers[node.Name]; !isMember && guest.Is(node) {
			peers[node.Name] = protocol.OfNode(node)
		}
	}
	return peers
}
