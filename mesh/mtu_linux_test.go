package mesh_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"testing"
	"time"

	"shoal/mesh/dualstack"
	"shoal/mesh/nstest"
	"shoal/mesh/podnet"
	"shoal/mesh/tunnel"
)

// TestDualStackOverLinkOfMTU1280 joins two nodes by a router: one with MTU 1500, which must discover the path MTU, and one with MTU 1280.
// The cluster starts with IPv4 and a pod MTU below 1280, and gets IPv6 while its pods run.
func TestDualStackOverLinkOfMTU1280(t *testing.T) {
	for family, format := range map[string]string{"IPv4 underlay": "198.18.%d.%d/24", "IPv6 underlay": "2001:db8:%d::%d/64"} {
		t.Run(family, func(t *testing.T) {
			address := func(node, host int) netip.Prefix { return netip.MustParsePrefix(fmt.Sprintf(format, node+1, host)) }
			router := nstest.New(t)
			sh(t, "nsenter --net="+router.Path()+" sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
			sh(t, "nsenter --net="+router.Path()+" sysctl -qw net.ipv6.conf.default.accept_dad=0")
			links := []int{1500, 1280}
			var nodes []*node
			for i, mtu := range links {
				nodes = append(nodes, startNarrowNode(t, i, router, mtu, address(i, 1), address(i, 2)))
			}
			start := func(second netip.Prefix, pod string) (addresses [2]map[string][]netip.Addr) {
				for i, n := range nodes {
					n.call("Start", NarrowConfig{Number: i, Other: address(1-i, 2).Addr(), Links: links, Second: second, Pod: pod}, &addresses[i])
				}
				return addresses
			}
			before := start(netip.Prefix{}, "old")
			nodes[0].call("Echo", Question{Pod: "old", Address: before[1]["old"][0].String()}, &Nothing{})
			after := start(secondCIDR, "new")
			for i, n := range nodes {
				for _, pod := range []string{"old", "new"} {
					addresses := after[1-i][pod]
					if len(addresses) != 2 {
						t.Errorf("pod %s of node %d has %v", pod, 1-i, addresses)
					}
					for _, to := range addresses {
						n.call("Echo", Question{Pod: pod, Address: to.String()}, &Nothing{})
					}
				}
			}
		})
	}
}

func startNarrowNode(t *testing.T, number int, router *nstest.Namespace, mtu int, gateway, own netip.Prefix) *node {
	theirIn, ourOut := pipe(t)
	ourIn, theirOut := pipe(t)
	process := nstest.Start(t, "narrow", theirIn, theirOut)
	theirIn.Close()
	theirOut.Close()
	sh(t, fmt.Sprintf(`router="nsenter --net=%s"; node="nsenter --net --target %d"; link=node%d; mtu=%d
		$node sysctl -qw net.ipv6.conf.default.accept_dad=0
		$router ip link add $link mtu $mtu type veth peer name uplink mtu $mtu netns %[2]d
		$router ip address add %[5]s dev $link; $router ip link set $link up
		$node ip address add %[6]s dev uplink; $node ip link set uplink up; $node ip route add default via %[7]s`,
		router.Path(), process.Pid, number, mtu, gateway, own, gateway.Addr()))
	nstest.WaitUp(t, router, fmt.Sprint("node", number))
	return &node{t: t, number: number, client: rpc.NewClientWithCodec(jsonrpc.NewClientCodec(duplex{ourIn, ourOut}))}
}

// narrowNode is the process of one of two nodes.
type narrowNode struct {
	tunnel *tunnel.Tunnel
	pods   map[string]*nstest.Namespace
}

func runNarrowNode() error {
	server := rpc.NewServer()
	if err := server.RegisterName("Node", &narrowNode{pods: map[string]*nstest.Namespace{}}); err != nil {
		return err
	}
	server.ServeCodec(jsonrpc.NewServerCodec(pipes{os.Stdin, os.Stdout}))
	return nil
}

// NarrowConfig describes node 0 or 1.
type NarrowConfig struct {
	Number int
	Other  netip.Addr // the other node's address in the underlay
	Links  []int      // the MTUs of both nodes' links
	Second netip.Prefix
	Pod    string // the name of a new pod
}

// Start does what a starting peer does, adds a pod, and returns the addresses of all pods.
func (n *narrowNode) Start(c NarrowConfig, addresses *map[string][]netip.Addr) error {
	ctx := context.Background()
	mtu := tunnel.MTU(c.Other, c.Second.IsValid(), c.Links...)
	network, err := podnet.Open(ctx, podnet.Config{PodCIDR: podCIDR(c.Number), ClusterCIDR: clusterCIDR, Second: c.Second, MTU: mtu})
	if err != nil {
		return err
	}
	for name, pod := range n.pods {
		network.Adopt(ctx, name, pod.Path())
	}
	pod := nstest.New(process{})
	if _, err := network.Attach(ctx, c.Pod, pod.Path()); err != nil {
		return err
	}
	nstest.Serve(pod.Listen("tcp4", ":8080"), pod.ListenPacket("udp4", ":8080"), c.Pod)
	nstest.Serve(pod.Listen("tcp6", ":8080"), pod.ListenPacket("udp6", ":8080"), c.Pod)
	n.pods[c.Pod] = pod
	*addresses = map[string][]netip.Addr{}
	for name := range n.pods {
		(*addresses)[name] = network.Addresses(name)
	}
	if n.tunnel == nil {
		// Node 0 uses the kernel's WireGuard if there is one.
		config := tunnel.Config{Interface: fmt.Sprint("wg", os.Getpid()), MTU: mtu, Newcomer: true, Outside: c.Number == 1}
		if n.tunnel, err = tunnel.Open(ctx, config); err != nil {
			return err
		}
	}
	key := func(number int) tunnel.Key { return tunnel.Key{8 + 8*byte(number), 31: 64} }
	other := 1 - c.Number
	peer := tunnel.Peer{
		PublicKey: key(other).Public(), Endpoint: netip.AddrPortFrom(c.Other, wireGuardPort), AllowedIPs: []netip.Prefix{podCIDR(other)},
	}
	if c.Second.IsValid() {
		peer.AllowedIPs = append(peer.AllowedIPs, dualstack.Range(c.Second, podCIDR(other)))
	}
	want := tunnel.Want{PrivateKey: key(c.Number), ListenPort: wireGuardPort, Peers: []tunnel.Peer{peer}}
	return errors.Join(n.tunnel.SetMTU(mtu), n.tunnel.Sync(ctx, want))
}

// Echo sends 1 MiB to a pod, and expects it back.
func (n *narrowNode) Echo(q Question, _ *Nothing) error {
	conn, err := n.pods[q.Pod].Dial("tcp", netip.AddrPortFrom(netip.MustParseAddr(q.Address), 8080).String(), time.Minute)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return err
	}
	sent := make([]byte, 1<<20)
	_, _ = rand.Read(sent)                  // never fails
	go func() { _, _ = conn.Write(sent) }() // the reader notices a failure
	reader := bufio.NewReader(conn)
	if _, err := reader.ReadString('\n'); err != nil { // the server's name
		return err
	}
	received := make([]byte, len(sent))
	if count, err := io.ReadFull(reader, received); err != nil {
		return fmt.Errorf("%d bytes returned from %s: %w", count, q.Address, err)
	}
	if !bytes.Equal(sent, received) {
		return fmt.Errorf("other bytes returned from %s", q.Address)
	}
	return nil
}
