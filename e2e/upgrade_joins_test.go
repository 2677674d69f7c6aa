package e2e

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestJoinsBesideTheLastRelease lets each version admit a full peer and a guest of the other one, while both are members.
func TestJoinsBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	releasedBinary := peerOf(t, lastRelease)
	c := openClusterOf(t, lab.Config{Peers: 1, Binary: releasedBinary}, faults.Config{})
	join := func(add func() (*lab.Peer, error), binary string, through *lab.Peer, tokenFlags ...string) *lab.Peer {
		t.Helper()
		token := must1(through.Command(t.Context(), append([]string{"token", "create", "--quiet"}, tokenFlags...)...))(t)
		host := must1(add())(t)
		host.Binary = binary
		must(t, host.Boot(t.Context(), through.Address, "--token", strings.TrimSpace(token)))
		c.nodeIs(t, host.Name, corev1.ConditionTrue)
		return host
	}
	released := c.Peers[0]
	today := join(c.AddPeer, tools.peer, released)
	join(c.AddPeer, releasedBinary, today)
	guests := []*lab.Peer{join(c.AddGuest, tools.peer, released, "--guest"), join(c.AddGuest, releasedBinary, today, "--guest")}

	c.invite(t, invited)
	for _, guest := range guests {
		must1(guest.Command(t.Context(), "image", "import", tools.image))(t)
		c.apply(t, invited, secretPod(guest.Name, guest.Name))
	}
	for _, guest := range guests {
		wants(t, c.in(t, invited, guest.Name, "cat /secret/key"), secretValue(guest.Name))
		for _, peer := range []*lab.Peer{released, today} {
			c.answers(t, "the Service of "+guest.Name+" from "+peer.Name, peer.Host, c.serviceIP(t, invited, guest.Name), guest.Name)
		}
	}
}
