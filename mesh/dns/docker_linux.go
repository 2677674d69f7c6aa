package dns

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"runtime"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

// DockerAddress is where a container of Docker finds its DNS server. Many configurations of nginx and HAProxy name it.
var DockerAddress = netip.MustParseAddrPort("127.0.0.11:53")

// RedirectDockerAddress sends a pod's queries for [DockerAddress] to the node's server. The rules are in the pod's network namespace, so they
// need no process and end with the pod:
//
//	output       ip daddr 127.0.0.11 th dport 53 dnat to 169.254.20.10
//	postrouting  ip saddr 127.0.0.0/8 ip daddr 169.254.20.10 masquerade
func RedirectDockerAddress(netnsPath string) error {
	pod, err := netns.GetFromPath(netnsPath)
	if err != nil {
		return fmt.Errorf("open network namespace %s: %w", netnsPath, err)
	}
	defer pod.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
		err := netns.Set(pod)
		if err == nil {
			err = redirect()
		}
		done <- err
	}()
	if err := <-done; err != nil {
		return fmt.Errorf("serve DNS at %s: %w", DockerAddress.Addr(), err)
	}
	return nil
}

func redirect() error {
	// A redirected query is routed before its loopback source is replaced. The node forwards no packet for a loopback address to a pod.
	if err := os.WriteFile("/proc/sys/net/ipv4/conf/all/route_localnet", []byte("1"), 0); err != nil {
		return err
	}
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	table := conn.AddTable(&nftables.Table{Name: "shoal-dns", Family: nftables.TableFamilyIPv4})
	conn.FlushTable(table)
	add := func(name string, hook *nftables.ChainHook, priority *nftables.ChainPriority, rule []expr.Any) {
		chain := conn.AddChain(&nftables.Chain{Table: table, Name: name, Type: nftables.ChainTypeNAT, Hooknum: hook, Priority: priority})
		conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: rule})
	}
	to := func(at netip.AddrPort) []expr.Any {
		return nft.IPv4.InPrefix(nft.IPv4.Destination, netip.PrefixFrom(at.Addr(), 32), expr.CmpOpEq)
	}
	add("output", nftables.ChainHookOutput, nftables.ChainPriorityNATDest, append(to(DockerAddress),
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: nft.PortOffset, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binary.BigEndian.AppendUint16(nil, DockerAddress.Port())},
		&expr.Immediate{Register: 1, Data: DefaultAddress.Addr().AsSlice()},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1},
	))
	fromLoopback := nft.IPv4.InPrefix(nft.IPv4.Source, netip.MustParsePrefix("127.0.0.0/8"), expr.CmpOpEq)
	add("postrouting", nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource,
		append(append(fromLoopback, to(DefaultAddress)...), &expr.Masq{}))
	return conn.Flush()
}
