package e2e

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

// narrowLinks gives the hosts of a dual-stack cluster the MTU of Tailscale. The pods of the Deployment web are older than their peers' processes.
func narrowLinks(t *testing.T, c *cluster) {
	setLinks := func(mtu int) {
		for _, peer := range c.Peers {
			must(t, peer.Host.Do(exec.CommandContext(t.Context(), "ip", "link", "set", "dev", "eth0", "mtu", strconv.Itoa(mtu)).Run))
		}
	}
	running := c.readyPods(t, soon, mesh, "app=web", 3)
	setLinks(1280)
	defer setLinks(1500)
	polling.Until(t, often, 3*soon, "all nodes pass the network check with a pod MTU of 1280", func(ctx context.Context) error {
		out, err := c.Peers[0].Command(ctx, "check-network")
		if err == nil && strings.Count(out, "pod MTU 1280") != len(c.Peers) {
			err = fmt.Errorf("the check printed:\n%s", out)
		}
		return err
	})
	c.apply(t, mesh, web("narrow", 3, "narrow"))
	started := c.readyPods(t, soon, mesh, "app=narrow", 3)
	for _, from := range running {
		if mtu := c.kubectl(t, "-n", mesh, "exec", from.Name, "--", "cat", "/sys/class/net/eth0/mtu"); strings.TrimSpace(mtu) != "1280" {
			t.Errorf("%s has the MTU %s", from.Name, mtu)
		}
	}
	for _, to := range started {
		if len(to.Status.PodIPs) != 2 {
			t.Errorf("%s has %v", to.Name, to.Status.PodIPs)
		}
		for _, ip := range to.Status.PodIPs {
			get := "e2e get 'http://" + net.JoinHostPort(ip.IP, "8080") + "/bytes?n=3000000' " + soon.String() + " | wc -c"
			if out := c.kubectl(t, "-n", mesh, "exec", running[0].Name, "--", "sh", "-c", get); strings.TrimSpace(out) != "3000000" {
				t.Errorf("%s bytes of 3000000 came from %s on %s", strings.TrimSpace(out), ip.IP, to.Spec.NodeName)
			}
		}
	}
	c.kubectl(t, "-n", mesh, "delete", "deployment", "narrow", "--cascade=foreground") // no pod is terminating when the next step kills a peer
}
