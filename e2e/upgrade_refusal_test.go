package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/atomicfile"
	"shoal/internal/rules/protocol"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// refusedRelease is the newest release that today's peer refuses.
var refusedRelease = releases[len(releases)-2]

// waysForward is the part of each refusal that these tests follow.
var waysForward = fmt.Sprintf("Upgrade to %s first. Or stop all peers, install %s, and reboot the hosts", protocol.Oldest, protocol.Current)

// oldCluster is a cluster of the refused release, with a workload on each full peer.
type oldCluster struct {
	*cluster
	before string // the identities of the workload's containers
}

func openOldCluster(t *testing.T, guests int) *oldCluster {
	c := &oldCluster{cluster: openClusterOf(t, lab.Config{Peers: 3, Guests: guests, Binary: peerOf(t, refusedRelease)}, faults.Config{})}
	awaitShards(t, c.Peers[0], 3, 0)
	c.kubectl(t, "create", "namespace", upgraded)
	c.apply(t, upgraded, patient(web("web", 3, "steady")))
	c.before = identities(c.readyPods(t, soon, upgraded, "app=web", 3))
	return c
}

// commandOf runs a command on a host with another binary than the installed one.
func commandOf(ctx context.Context, binary string, host *lab.Peer, args ...string) (string, error) {
	other := sameHost(host)
	other.Binary = binary
	return other.Command(ctx, args...)
}

// installOn replaces the binary of a host whose peer is stopped.
func installOn(t *testing.T, host *lab.Peer, binary string) {
	t.Helper()
	must(t, os.Remove(host.Binary))
	must(t, atomicfile.Duplicate(binary, host.Binary))
}

// unchanged checks that all full peers run a version, that today's peer has run nowhere, and that no container has restarted.
func (c *oldCluster) unchanged(t *testing.T, version string) {
	t.Helper()
	awaitStatus(t, c.Peers[0], "all peers run "+version, versions(version))
	for _, host := range c.Hosts() {
		if _, err := os.Stat(filepath.Join(host.Dir, "level")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("today's peer has started on %s: %v", host.Name, err)
		}
	}
	c.sameContainers(t)
}

func (c *oldCluster) sameContainers(t *testing.T) {
	t.Helper()
	if after := identities(c.readyPods(t, soon, upgraded, "app=web", 3)); after != c.before {
		t.Errorf("containers before:\n%s\nafter:\n%s", c.before, after)
	}
}

// refusesUpgrade tries today's command, which restarts nothing, and then the installed one, which cannot check and so has to roll back.
func (c *oldCluster) refusesUpgrade(t *testing.T, version, named string) {
	started := func() (all []time.Time) {
		for _, peer := range c.Peers {
			s, err := status(t, peer)
			must(t, err)
			all = append(all, s.Started)
		}
		return all
	}
	before := started()
	_, err := commandOf(t.Context(), tools.peer, c.Peers[0], "upgrade")
	wants(t, fmt.Sprint(err), named, waysForward, "Nothing was changed")
	if after := started(); !slices.EqualFunc(before, after, time.Time.Equal) {
		t.Errorf("the peers had started at %v, and now at %v", before, after)
	}
	_, err = c.Peers[0].Command(t.Context(), "upgrade", tools.peer)
	wants(t, fmt.Sprint(err), "version "+version+" runs again", "no further host was upgraded")
	wants(t, read(t, c.Peers[1].Log), named, waysForward)
	c.unchanged(t, version)
}

// TestOldReleaseIsRefused tries each way in which a peer that is too old could meet today's, and follows the messages' first way forward.
func TestOldReleaseIsRefused(t *testing.T) {
	c := openOldCluster(t, 1)
	old, last, guest := peerOf(t, refusedRelease), peerOf(t, lastRelease), c.Guests[0]
	newcomer, err := c.AddPeer()
	must(t, err)
	c.Peers = c.Peers[:3:3]
	t.Cleanup(func() { c.Peers = append(c.Peers, newcomer) }) // the lab closes only the hosts that it lists
	refusesJoin := func(t *testing.T, binary, message string) {
		installOn(t, newcomer, binary)
		fails(t, newcomer, []string{message}, c.Peers[0].Address, "--token", newJoinToken(t, c.cluster))
		if s, err := status(t, c.Peers[0]); err != nil || len(s.Peers) != 3 {
			t.Errorf("the refused host is on record: %+v, %v", s, err)
		}
	}
	(&upgrade{cluster: c.cluster}).takeSteps(t, []step{
		{"an upgrade is refused", func(t *testing.T) { c.refusesUpgrade(t, refusedRelease[:7], "peer-3") }},
		{"today's peer does not join", func(t *testing.T) { refusesJoin(t, tools.peer, waysForward) }},
		{"one old guest is enough", func(t *testing.T) {
			for _, peer := range c.Peers {
				_, err := commandOf(t.Context(), last, peer, "upgrade", "--here")
				must(t, err)
			}
			c.refusesUpgrade(t, lastRelease[:7], guest.Name+" runs")
		}},
		{"the way through the last release works", func(t *testing.T) {
			for _, binary := range []string{last, tools.peer} {
				out, err := commandOf(t.Context(), binary, c.Peers[0], "upgrade")
				must(t, err)
				wants(t, out, "All 1 guests run the new binary")
			}
			awaitStatus(t, c.Peers[0], "all peers run today's version", versions(testedVersion))
			c.sameContainers(t)
		}},
		{"an old host does not join", func(t *testing.T) {
			refusesJoin(t, old, "install "+protocol.Current.String()+" on this host")
		}},
		{"an old binary does not install itself", func(t *testing.T) {
			_, err := commandOf(t.Context(), old, c.Peers[0], "upgrade")
			wants(t, fmt.Sprint(err), "did not accept the binary", "runs only beside "+protocol.Oldest.String())
			awaitStatus(t, c.Peers[0], "all peers run today's version", versions(testedVersion))
		}},
		{"old members that return are cut off until they are upgraded", func(t *testing.T) {
			for _, host := range []*lab.Peer{c.Peers[2], guest} {
				c.returnsAsOld(t, host, old)
			}
		}},
	})
}

func (c *oldCluster) returnsAsOld(t *testing.T, host *lab.Peer, old string) {
	must(t, c.Reset(host))
	installOn(t, host, old)
	must(t, host.Start())
	awaitStatus(t, c.Peers[0], "names the old peer", func(s *adminapi.Status) error {
		if !strings.Contains(strings.Join(s.Problems, "\n"), host.Name+" is refused for its version") {
			return fmt.Errorf("its problems are %q", s.Problems)
		}
		return nil
	})
	c.nodeIs(t, host.Name, corev1.ConditionUnknown)
	must(t, c.Reset(host))
	installOn(t, host, tools.peer)
	c.back(t, host)
	awaitStatus(t, c.Peers[0], "has no problem", versions(testedVersion))
}

// TestOldReleaseUpgradesWhileStopped follows the refusal's second way forward.
func TestOldReleaseUpgradesWhileStopped(t *testing.T) {
	c := openOldCluster(t, 1)
	for _, host := range c.Hosts() {
		must(t, host.Stop(t.Context()))
	}
	for _, host := range c.Hosts() {
		installOn(t, host, tools.peer)
		must(t, c.Reset(host))
	}
	c.back(t, c.Hosts()...)
	awaitStatus(t, c.Peers[0], "all peers run today's version", versions(testedVersion))
	c.readyPods(t, soon, upgraded, "app=web", 3)
}
