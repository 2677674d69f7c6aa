package vip

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"shoal/mesh/nstest"
)

// strictFirewall drops what conntrack does not expect, as ufw, firewalld and home routers do.
const strictFirewall = `table inet strict {
	chain in { type filter hook prerouting priority 0; meta l4proto tcp ct state invalid drop; }
	chain out { type filter hook output priority 0; meta l4proto tcp ct state invalid drop; }
}`

// remoteTestbed adds a pod of another node, which is the endpoint of Service web, to a dual-stack testbed.
type remoteTestbed struct {
	*testbed
	family
	local, remote *nstest.Namespace
	localIP       string
}

type family struct{ remoteIP, service, nodePort string }

func inBothFamilies(t *testing.T, test func(*testing.T, *remoteTestbed)) {
	for i, f := range []family{{"10.32.9.5", "10.96.0.10:80", "192.0.2.1:30080"}, {"fd32::a20:905", "[fd96::10]:80", "[2001:db8::1]:30080"}} {
		t.Run(f.remoteIP, func(t *testing.T) {
			w := &remoteTestbed{testbed: newTestbedOf(t, dualStackNode()), family: f}
			w.local, _ = w.pod("local")
			w.localIP = w.network.Addresses("local")[i].String()
			w.startRemote()
			w.sh(nil, "nft '"+strictFirewall+"'")
			w.sh(w.external, "nft '"+strictFirewall+"'")
			t.Cleanup(func() { w.sh(nil, "nft delete table inet strict") })
			w.publish()
			test(t, w)
		})
	}
}

func (w *remoteTestbed) publish() {
	if strings.Contains(w.remoteIP, ":") {
		w.sync6(exposed, endpoint(w.remoteIP, "n2", nil))
	} else {
		w.sync(exposed, endpoint(w.remoteIP, "n2", nil))
	}
}

func within(ns client, f func()) {
	if ns == nil {
		f()
	} else {
		ns.Do(f)
	}
}

func (w *remoteTestbed) sh(ns client, script string) {
	within(ns, func() {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			w.t.Errorf("%s: %v: %s", script, err, out)
		}
	})
}

// startRemote starts the remote pod, or a later pod with the same address.
func (w *remoteTestbed) startRemote() {
	unplug := func() { _ = netlink.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "tunnel"}}) } // if it exists
	unplug()
	w.remote = nstest.New(w.t)
	w.t.Cleanup(unplug)
	const link = "address 02:00:00:00:00:01 arp off" // needs no neighbor discovery
	w.sh(nil, "ip link add tunnel "+link+" up type veth peer name tunnel "+link+" netns "+w.remote.Path()+`
		ip route add 10.32.9.0/24 dev tunnel src 10.32.7.1; ip route add fd32::a20:900/120 dev tunnel src fd32::a20:701`)
	w.sh(w.remote, `ip link set tunnel arp off up; ip address add 10.32.9.5/12 dev tunnel; ip address add fd32::a20:905/64 dev tunnel nodad`)
	nstest.Serve(w.remote.Listen("tcp", ":8080"), w.remote.ListenPacket("udp", ":8080"), "remote")
}

func (w *remoteTestbed) cutOffRemote() {
	w.sh(w.remote, `nft 'table inet off {
		chain in { type filter hook input priority 0; policy drop; }
		chain out { type filter hook output priority 0; policy drop; }
	}'`)
}

type route struct {
	from client
	to   string
}

func (w *remoteTestbed) routes() map[string]route {
	direct := net.JoinHostPort(w.remoteIP, "8080")
	return map[string]route{
		"pod to Service": {w.local, w.service}, "pod to pod": {w.local, direct}, "pod to published port": {w.local, w.nodePort},
		"host to Service": {nil, w.service}, "host to pod": {nil, direct}, "outside to published port": {w.external, w.nodePort},
	}
}

func (r route) dial() (conn net.Conn, err error) {
	within(r.from, func() { conn, err = (&net.Dialer{Timeout: timeout, KeepAlive: -1}).Dial("tcp", r.to) })
	return conn, err
}

func (w *remoteTestbed) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// connectAll returns the surviving end of a connection on each route, and of one from the remote pod. The remote pod echoes.
func (w *remoteTestbed) connectAll() map[string]net.Conn {
	conns := map[string]net.Conn{}
	for name, r := range w.routes() {
		conn, err := r.dial()
		w.must(err)
		_, _, err = nstest.AskOn(conn, timeout)
		w.must(err)
		conns[name] = conn
	}
	listener := w.local.Listen("tcp", net.JoinHostPort(w.localIP, "0"))
	inbound, err := route{w.remote, listener.Addr().String()}.dial()
	w.must(err)
	go func() { _, _ = io.Copy(inbound, inbound) }()
	conns["inbound"], err = listener.Accept()
	w.must(err)
	w.must(conns["inbound"].(*net.TCPConn).SetKeepAlive(false))
	w.t.Cleanup(func() {
		for _, conn := range conns {
			_ = conn.(*net.TCPConn).SetLinger(0) // nothing is retransmitted into the next test
			conn.Close()
		}
		inbound.Close()
	})
	return conns
}

// list waits until the node has count connections with the remote pod.
func (w *remoteTestbed) list(count int) (found []Connection) {
	w.t.Helper()
	nstest.Eventually(w.t, timeout, func() (err error) {
		found, err = w.proxy.Connections(func(a netip.Addr) bool { return a.String() == w.remoteIP })
		if err == nil && len(found) != count {
			return fmt.Errorf("want %d connections: %v", count, found)
		}
		return err
	})
	return found
}

func (w *remoteTestbed) treat(connections []Connection, action Action) {
	actions := map[Connection]Action{}
	for _, c := range connections {
		actions[c] = action
	}
	w.must(w.proxy.Treat(actions))
}

func (w *remoteTestbed) expectReset(conns map[string]net.Conn) {
	w.t.Helper()
	for name, conn := range conns {
		if _, _, err := nstest.AskOn(conn, timeout); !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.ECONNABORTED) {
			w.t.Errorf("%s: %v, want a reset", name, err)
		}
	}
}

func (w *remoteTestbed) send(conns map[string]net.Conn) {
	w.t.Helper()
	for _, conn := range conns {
		w.must(conn.SetDeadline(time.Time{}))
		_, err := io.WriteString(conn, "echo")
		w.must(err)
	}
}

func (w *remoteTestbed) expectEcho(conns map[string]net.Conn) {
	w.t.Helper()
	w.send(conns)
	for name, conn := range conns {
		if got, _, err := nstest.AskOn(conn, timeout); got != "echo" {
			w.t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

func TestResetClosesBusyAndIdleConnections(t *testing.T) {
	inBothFamilies(t, func(_ *testing.T, w *remoteTestbed) {
		idle := w.connectAll()
		busy := w.connectAll()
		w.cutOffRemote()
		w.send(busy)
		w.sync(exposed)
		listed := w.list(len(idle) + len(busy))
		w.treat(listed, Reset)
		w.expectReset(idle)
		w.expectReset(busy)
		w.treat(listed, Forget)
		w.list(0)
	})
}

func TestResetNeedsNoRouteToThePod(t *testing.T) {
	inBothFamilies(t, func(_ *testing.T, w *remoteTestbed) {
		conns := w.connectAll()
		w.sh(nil, "ip link del tunnel") // the Node is deleted
		w.treat(w.list(len(conns)), Reset)
		w.expectReset(conns)
	})
}

func TestResetFailsDialsInProgress(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, w *remoteTestbed) {
		w.cutOffRemote()
		results := make(chan error, len(w.routes()))
		for _, r := range w.routes() {
			go func() {
				_, err := r.dial()
				results <- err
			}()
		}
		w.treat(w.list(cap(results)), Reset)
		for range cap(results) {
			if err := <-results; !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("%v, want a reset", err)
			}
		}
	})
}

func TestResetSparesALaterPodWithTheSameAddress(t *testing.T) {
	inBothFamilies(t, func(_ *testing.T, w *remoteTestbed) {
		old := w.connectAll()
		listed := w.list(len(old))
		w.startRemote()
		later := w.connectAll()
		w.treat(listed, Reset)
		w.expectReset(old)
		w.treat(listed, Forget)
		w.expectEcho(later)
	})
}

func TestProbeSparesAPodThatWasCutOff(t *testing.T) {
	inBothFamilies(t, func(_ *testing.T, w *remoteTestbed) {
		conns := w.connectAll()
		w.cutOffRemote()
		w.sync(exposed)
		w.open() // the peer restarts
		w.sync(exposed)
		w.sh(w.remote, "nft delete table inet off")
		w.treat(w.list(len(conns)), Probe)
		w.expectEcho(conns)
	})
}

func TestProbeClosesConnectionsFromBeforeAReboot(t *testing.T) {
	inBothFamilies(t, func(_ *testing.T, w *remoteTestbed) {
		old := w.connectAll()
		w.startRemote()
		later := w.connectAll()
		w.treat(w.list(len(old)+len(later)), Probe)
		w.expectReset(old)
		w.expectEcho(later)
	})
}
