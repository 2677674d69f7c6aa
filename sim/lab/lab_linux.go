package lab

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/internal/atomicfile"
	"shoal/internal/scheduled"
)

// These limits follow from the underlay's addresses, not from the machine's capacity.
const (
	// smallHosts fit into the default underlay. The rest of its addresses are for the client, for hosts that move and for address pools.
	smallHosts = 99
	maxHosts   = 300
)

// The underlays are used only inside a lab's namespaces.
var (
	underlayPrefix = netip.MustParsePrefix("192.168.77.0/24")
	// LargeUnderlay is the Config.Underlay of a lab that will get more than 99 hosts, or hollow peers.
	LargeUnderlay = netip.MustParsePrefix("192.168.64.0/18")
)

// Config describes a lab.
type Config struct {
	// Peers is the number of peers, at least 1.
	Peers int
	// Guests is how many further hosts join with a guest token.
	Guests int
	// Binary is the peer's executable; empty means this one.
	Binary string
	// Dir holds the peers' data; a directory inside it is created and removed. Empty means the system's temporary
	// directory.
	Dir string
	// FounderArgs are given to the peer join that initializes the cluster, and Args to every peer join.
	FounderArgs, Args []string
	// Equip is called for every host before anything runs on it, and may set the peer's Hooks. Package sim/lab/faults uses it to add
	// disks, clocks and limits. It may be nil.
	Equip func(*Peer) error
	// Idle creates the hosts and starts no peer, so there is no kubeconfig either.
	Idle bool
	// Zones are the peers' zones, in their order; peers beyond them have none.
	Zones []string
	// Underlay is the network that joins the hosts. The zero value selects an IPv4 default. Second adds an IPv6 network, for
	// dual-stack.
	Underlay, Second netip.Prefix
	// ScheduledWork switches the peers' scheduled work. By default it runs, but labtest.Open has the default scheduled.Off.
	ScheduledWork scheduled.Mode
	// Progress is called at the start of each step, and returns a function to call at its end. It may be nil.
	Progress func(step string) (done func(error))

	// waiting reports a peer that starts slowly. failed is called before Open removes a lab that did not start. Both may be nil.
	waiting func(line string)
	failed  func(*Lab)
}

// Lab is a running cluster on this machine.
type Lab struct {
	Dir        string
	Kubeconfig string // a file that lists every peer, by forwarded loopback ports
	Peers      []*Peer
	Guests     []*Peer
	// Hollow are the hosts that AddHollow has added. Each runs many hollow peers in one process.
	Hollow []*Peer

	// Outside is a client machine on the same network. It runs no peer.
	Outside *Host

	cfg      Config
	name     string // of its network namespaces and its cgroup
	underlay *underlay
}

// Open creates the namespaces, starts the peers and returns when every one of them is ready. On error nothing is left behind.
// It needs root.
func Open(ctx context.Context, cfg Config) (*Lab, error) {
	if err := checkSize(cfg.Peers, cfg.Guests); err != nil {
		return nil, err
	}
	if os.Geteuid() != 0 {
		return nil, errors.New("a lab creates network namespaces and containers: run it as root")
	}
	if cfg.Progress == nil {
		cfg.Progress = func(string) func(error) { return func(error) {} }
	}
	if !cfg.Underlay.IsValid() {
		cfg.Underlay = underlayPrefix
		if cfg.Peers+cfg.Guests > smallHosts {
			cfg.Underlay = LargeUnderlay
		}
	}
	if cfg.Binary == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		cfg.Binary = self
	}
	l := &Lab{cfg: cfg}
	if err := l.open(ctx); err != nil {
		if cfg.failed != nil && ctx.Err() == nil {
			cfg.failed(l)
		}
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

func checkSize(peers, guests int) error {
	if peers < 1 || peers > maxHosts {
		return fmt.Errorf("a lab has 1 to %d peers, not %d", maxHosts, peers)
	}
	if guests < 0 || guests > maxHosts-peers {
		return fmt.Errorf("a lab of %d peers has 0 to %d guests, not %d", peers, maxHosts-peers, guests)
	}
	return nil
}

func (l *Lab) open(ctx context.Context) error {
	if err := l.step("network namespaces and underlay", l.makeNetwork); err != nil {
		return err
	}
	if l.cfg.Idle {
		return nil
	}
	first := l.Peers[0]
	if err := l.step(first.Name+" creates the cluster", func() error { return l.boot(ctx, first, l.cfg.FounderArgs...) }); err != nil {
		return err
	}
	if len(l.Peers) > 1 {
		if err := l.step(fmt.Sprintf("%d more peers join", len(l.Peers)-1), func() error { return l.joinOthers(ctx) }); err != nil {
			return err
		}
	}
	if l.cfg.Guests > 0 {
		if err := l.step(fmt.Sprintf("%d guests join", l.cfg.Guests), func() error { return l.JoinGuests(ctx, l.cfg.Guests) }); err != nil {
			return err
		}
	}
	return l.RenewKubeconfig(ctx)
}

// boot is the first start of a peer, which also extracts its binaries. On a busy machine that takes minutes.
func (l *Lab) boot(ctx context.Context, peer *Peer, args ...string) error {
	const limit = 5 * time.Minute
	if l.cfg.waiting != nil {
		begun := time.Now()
		defer repeat(20*time.Second, func() {
			l.cfg.waiting(fmt.Sprintf("waiting for the API of %s to be ready, %s of at most %s; follow it in %s",
				peer.Name, time.Since(begun).Round(time.Second), limit, peer.Log))
		})()
	}
	return peer.bootWithin(ctx, limit, args...)
}

// repeat calls do at an interval. No call runs after stop has returned.
func repeat(interval time.Duration, do func()) (stop func()) {
	stopped := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(interval):
				do()
			}
		}
	})
	return func() {
		close(stopped)
		running.Wait()
	}
}

// step reports one piece of work.
func (l *Lab) step(name string, work func() error) error {
	done := l.cfg.Progress(name)
	err := work()
	done(err)
	return err
}

func (l *Lab) makeNetwork() error {
	suffix := make([]byte, 3)
	if _, err := rand.Read(suffix); err != nil {
		return err
	}
	name := "shoal-lab-" + hex.EncodeToString(suffix)
	dir, err := os.MkdirTemp(l.cfg.Dir, name+"-")
	if err != nil {
		return err
	}
	l.Dir, l.name = dir, name
	if l.underlay, err = newUnderlay(name, l.cfg.Underlay, l.cfg.Second); err != nil {
		return err
	}
	for range l.cfg.Peers {
		if _, err := l.AddPeer(); err != nil {
			return err
		}
	}
	l.Outside, err = l.underlay.plug("client", smallHosts+1)
	return err
}

// AddPeer adds a host, and starts nothing on it.
func (l *Lab) AddPeer() (*Peer, error) { return l.addPeer(l.underlay.plug) }

// Hosts are the peers, the guests and the hosts of hollow peers.
func (l *Lab) Hosts() []*Peer { return slices.Concat(l.Peers, l.Guests, l.Hollow) }

// plugger connects host number n to the underlay.
type plugger func(name string, n int) (*Host, error)

func (l *Lab) addPeer(plug plugger) (*Peer, error) { return l.addHost(&l.Peers, "peer", plug) }

// addHost appends a host to a list, and names it after its kind and its index there.
func (l *Lab) addHost(list *[]*Peer, kind string, plug plugger) (*Peer, error) {
	name, n := fmt.Sprintf("%s-%d", kind, len(*list)+1), len(l.Hosts())+1
	if n > smallHosts {
		n += 256 - smallHosts // beyond the first /24
	}
	if !l.cfg.Underlay.Contains(l.underlay.address(n)) {
		return nil, fmt.Errorf("the underlay %s has no address for %s", l.cfg.Underlay, name)
	}
	host, err := plug(name, n)
	if err != nil {
		return nil, err
	}
	binary, err := l.installBinary(name)
	if err != nil {
		return nil, errors.Join(err, host.close())
	}
	peer := &Peer{
		Name: name, Dir: filepath.Join(l.Dir, name), Log: filepath.Join(l.Dir, name+".log"), Address: host.address.String(),
		Second: l.underlay.numbered(l.cfg.Second, n), Host: host, Binary: binary, Cgroup: l.name + "/" + name, args: l.cfg.Args,
		ScheduledWork: l.cfg.ScheduledWork,
	}
	if n <= len(l.cfg.Zones) {
		peer.Zone = l.cfg.Zones[n-1]
	}
	peer.forward, err = newForwarder("127.0.0.1:0", func(ctx context.Context) (net.Conn, error) {
		return host.Dial(ctx, "tcp", net.JoinHostPort(peer.Address, APIPort))
	})
	if err != nil {
		return nil, errors.Join(err, host.close())
	}
	peer.API = "https://" + peer.forward.address()
	if l.cfg.Equip != nil {
		if err := l.cfg.Equip(peer); err != nil {
			return nil, errors.Join(err, peer.close())
		}
	}
	*list = append(*list, peer)
	return peer, nil
}

// installBinary gives a host its own copy of the peer binary, as real hosts have, because an upgrade replaces
// the file.
func (l *Lab) installBinary(host string) (string, error) {
	dir := filepath.Join(l.Dir, "bin")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	// A duplicate of a symlink would be a symlink, and an upgrade would replace its target.
	binary, err := filepath.EvalSymlinks(l.cfg.Binary)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, host)
	return path, atomicfile.Duplicate(binary, path)
}

// joinOthers adds every further peer through the first, all at once.
func (l *Lab) joinOthers(ctx context.Context) error {
	token, err := l.Token(ctx, false)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, peer := range l.Peers[1:] {
		group.Go(func() error {
			return l.boot(ctx, peer, l.Peers[0].Address, "--token", token)
		})
	}
	return group.Wait()
}

// RenewKubeconfig writes the founder's kubeconfig, with the forwarded ports in the place of addresses that only the namespaces know.
func (l *Lab) RenewKubeconfig(ctx context.Context) error {
	text, err := l.Peers[0].Command(ctx, "kubeconfig", "--all")
	if err != nil {
		return err
	}
	config, err := clientcmd.Load([]byte(text))
	if err != nil {
		return fmt.Errorf("reading the founder's kubeconfig: %w", err)
	}
	forwarded := map[string]string{}
	for _, peer := range l.Peers {
		forwarded["https://"+net.JoinHostPort(peer.Address, APIPort)] = peer.API
	}
	for name, cluster := range config.Clusters {
		address, ok := forwarded[cluster.Server]
		if !ok {
			return fmt.Errorf("cluster %s of the founder's kubeconfig is %s, which is no peer of this lab", name, cluster.Server)
		}
		cluster.Server = address
	}
	l.Kubeconfig = filepath.Join(l.Dir, "kubeconfig")
	return clientcmd.WriteToFile(*config, l.Kubeconfig)
}

// Cut powers a host off and disconnects it, so that it closes no connection.
func (l *Lab) Cut(peer *Peer) error {
	return errors.Join(l.underlay.cut(peer.Host), peer.PowerOff())
}

// Reconnect undoes Cut. Start then brings the peer back, as when power returns.
func (l *Lab) Reconnect(peer *Peer) error { return l.underlay.reconnect(peer.Host) }

// Move gives a stopped peer another underlay address. n (0, 1, …) selects it from the addresses beyond those of the peers and the
// client.
func (l *Lab) Move(peer *Peer, n int) error {
	address := l.underlay.address(smallHosts + 2 + n)
	if err := peer.Host.readdress(address, l.underlay.prefix.Bits()); err != nil {
		return fmt.Errorf("moving %s to %s: %w", peer.Name, address, err)
	}
	peer.Address = address.String()
	return nil
}

// closeTogether bounds how many hosts are taken down at a time: each reads all of /proc several times.
const closeTogether = 16

// Close stops everything and removes every trace. It may be called on a partly opened lab.
func (l *Lab) Close() error {
	var failed []error
	var group errgroup.Group
	group.SetLimit(closeTogether)
	for _, peer := range l.Hosts() {
		group.Go(peer.close)
	}
	failed = append(failed, group.Wait())
	if l.Outside != nil {
		failed = append(failed, l.Outside.close())
	}
	if l.underlay != nil {
		failed = append(failed, l.underlay.close())
	}
	if l.name != "" {
		failed = append(failed, removeCgroups(l.name))
	}
	if l.Dir != "" {
		failed = append(failed, os.RemoveAll(l.Dir))
	}
	return errors.Join(failed...)
}
