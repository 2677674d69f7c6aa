// Package bootstrap starts a peer: it decides whether to create a cluster, join one or resume, establishes the peer's identity and address, and
// serves the join requests of new hosts.
package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"shoal/peer/daemon/config"
	"shoal/peer/host/hostaddr"
	"shoal/peer/network/apiendpoint"
	"shoal/peer/network/dataplane"
	"shoal/peer/ops/uninstall"
	"shoal/peer/pki"
	"shoal/peer/state/records"
)

// Entry is who this peer is, where it is and how it began: what is settled before anything of it runs.
type Entry struct {
	// Config is what the peer was told, and what it remembers of earlier starts.
	Config  config.Config
	Start   Start
	Self    *pki.Peer
	Address netip.Addr // where the others reach this host
	Seeds   []string   // where other peers may be
	// API is the stable API endpoint as this peer last knew it before this start.
	API apiendpoint.Endpoint
	// told says that another peer has answered at the start, and so that this one is no copy.
	told atomic.Bool
	// incarnation is that of the data directory now.
	incarnation atomic.Uint64
	log         *slog.Logger
	retrier     *Retrier
	alone       bool // no majority has answered, and this host goes on by what it knew

	confirmed    bool // a trusted peer recorded this guest at its start
	guestProblem atomic.Pointer[string]
}

// Enter makes or loads who this peer is, and where it is. It waits for what may come by itself, such as the first host of a cluster, and says so. An
// error that comes again with every start is a [Final] one.
func Enter(ctx context.Context, cfg config.Config, retrier *Retrier) (*Entry, error) {
	e, err := enter(ctx, cfg, retrier)
	if errors.Is(err, ErrTrustChanged) {
		return enter(ctx, cfg, retrier)
	}
	return e, err
}

func enter(ctx context.Context, cfg config.Config, retrier *Retrier) (*Entry, error) {
	if err := finishDemotion(ctx, cfg); err != nil {
		return nil, err
	}
	e := &Entry{Config: cfg, Seeds: cfg.Addresses, log: cfg.Logger, retrier: retrier}
	err := e.retrier.until(ctx, func() (err error) {
		e.Start, e.Self, err = howToStart(ctx, cfg, time.Now())
		return err
	})
	if err != nil {
		return nil, final(err)
	}
	if e.Config.Witness, err = isWitness(cfg, e.Start); err != nil {
		return nil, final(err)
	}
	if e.Start != Resuming { // the port of one that comes back may be held for it
		if err := e.retrier.until(ctx, func() error { return cfg.PortFree(ctx) }); err != nil {
			return nil, err
		}
	}
	switch e.Start {
	case Founding:
		return e, e.found(ctx)
	case Joining:
		return e, e.join(ctx)
	default:
		return e, e.resume(ctx)
	}
}

// Endpoint is where the other peers and the host's clients reach the API.
func (e *Entry) Endpoint() netip.AddrPort {
	return netip.AddrPortFrom(e.Address, uint16(e.Config.Port))
}

// LinkMTU is that of the link to the other hosts; 0 on a simulated machine.
func (e *Entry) LinkMTU() int {
	if e.Config.Machine.Simulated() {
		return 0
	}
	return dataplane.LinkMTU(e.Address)
}

func (e *Entry) found(ctx context.Context) error {
	if err := e.awaitAddress(ctx); err != nil {
		return err
	}
	if !e.Config.Machine.Simulated() {
		if err := e.retrier.until(ctx, clockSettled); err != nil {
			return err
		}
	}
	now := time.Now()
	clusterCIDR, serviceCIDR, err := e.chooseCIDRs()
	if err != nil {
		return err
	}
	cluster, err := pki.Found(now, clusterCIDR, serviceCIDR)
	if err != nil {
		return err
	}
	if e.Config.ClusterDomain != pki.DefaultDomain {
		cluster.CustomDomain = e.Config.ClusterDomain
	}
	pending, err := e.prepare()
	if err != nil {
		return err
	}
	if e.Self, err = pending.Found(now, cluster, e.Config.Name, []netip.Addr{e.Address}); err != nil {
		return err
	}
	e.log.Info("a new cluster is founded", "cluster", cluster.ID, "peer", e.Self.ID, "name", e.Self.Name)
	return e.settleIn(0)
}

// prepare makes this peer's own keys. Those of an earlier attempt count only on the machine that made them: a template for virtual machines may
// have been made of one that still waited for its cluster.
func (e *Entry) prepare() (*pki.Pending, error) {
	dir, now := e.Config.Dir(), thisMachine(e.Config)
	noted, err := dir.Machine()
	if err != nil {
		return nil, err
	}
	if now.IsAnother(noted) {
		if err := pki.Forget(e.Config.DataDir); err != nil {
			return nil, err
		}
	}
	if err := dir.NoteMachine(now); err != nil {
		return nil, err
	}
	return pki.Prepare(e.Config.DataDir)
}

func (e *Entry) join(ctx context.Context) error {
	token, err := pki.ParseToken(e.Config.Token)
	if err != nil {
		return err
	}
	pending, err := e.prepare()
	if err != nil {
		return err
	}
	joiner := e.host()
	joiner.Token, joiner.Pending = token, pending
	if e.Config.ClusterCIDR == "" || e.Config.ServiceCIDR == "" {
		joiner.Uses = e.hostNetworks()
	}
	if e.Config.Advertise != "" {
		joiner.Addresses = []netip.Addr{netip.MustParseAddr(e.Config.Advertise)}
	}
	var joined *pki.Joined
	err = e.retrier.until(ctx, func() (err error) {
		joined, err = joiner.Join(ctx, e.Config.Addresses)
		return err
	})
	if err != nil {
		return final(err)
	}
	e.Self, e.Address = joined.Peer, joined.Advertise
	e.Seeds = append(e.Seeds, joined.Members...)
	if e.Self.Guest() {
		if err := e.joinedAsGuest(token); err != nil {
			return err
		}
	}
	if err := checkDomain(e.Config, e.Self); err != nil {
		return Final{errors.Join(err, e.settleIn(0))}
	}
	e.log.Info("joined the cluster", "cluster", e.Self.Cluster().ID, "peer", e.Self.ID, "name", e.Self.Name, "guest", e.Self.Guest())
	return e.settleIn(0)
}

func (e *Entry) resume(ctx context.Context) error {
	if err := e.awaitAddress(ctx); err != nil {
		return err
	}
	e.Seeds = append(e.Seeds, e.Config.Dir().Seeds()...)
	if e.Self.Guest() {
		return e.resumeGuest(ctx)
	}
	former := make(chan string, 1)
	go func() { former <- e.askFormer(ctx) }()
	now := time.Now()
	told, err := e.comeBack(ctx, now)
	if err != nil {
		return err
	}
	if elsewhere := cmp.Or(told.Elsewhere, <-former); elsewhere != "" {
		return e.errElsewhere(elsewhere)
	}
	e.told.Store(told.Cluster != nil)
	if err := e.settleIn(told.Incarnation); err != nil {
		return err
	}
	if off := pki.CheckClock(now, told.Time); off != nil && !told.Time.IsZero() {
		e.log.Warn("this host's clock is wrong: until it is set, this peer signs with the other peers' time", "here", now, "there", told.Time)
		now = told.Time
	}
	renewed, err := e.Self.Ensure(now, []netip.Addr{e.Address})
	if err != nil {
		return fmt.Errorf("renewing the certificate: %w", err)
	}
	// Before the port opens: clients that have waited for this start must get a certificate with their name.
	if e.API, err = apiendpoint.Load(e.Config.Dir().APIEndpoint()); err != nil {
		e.log.Warn("the API's names are missing from the certificate until the datastore is readable", "error", err)
	}
	e.Self.SetAPINames(e.API.Hosts())
	e.log.Info("resuming", "cluster", e.Self.Cluster().ID, "peer", e.Self.ID, "name", e.Self.Name, "newCertificate", renewed)
	return nil
}

// NoteHost writes down what is about to be changed on this host, for whoever removes the peer from it.
func (e *Entry) NoteHost(second records.Second) error {
	if e.Config.Machine.Simulated() {
		return nil
	}
	before, _ := e.noted() // what is asked for later in a start, and stays what it is
	if second.Pods.IsValid() && second.Pods != before.SecondPods {
		defer e.Self.MarkOutdated() // a guest now has an IPv6 address to report
	}
	if !second.IsValid() {
		second = records.Second{Pods: before.SecondPods, Services: before.SecondServices}
	}
	return uninstall.Note(e.Config.DataDir, uninstall.Host{
		CgroupParent: e.Config.CgroupParent, Containerd: e.Config.Containerd, Pods: e.Self.Cluster().ClusterCIDR,
		Services:   e.Self.Cluster().ServiceCIDR,
		SecondPods: second.Pods, SecondServices: second.Services, Range: before.Range, Port: e.Config.Port,
		KubeletDir: e.Config.KubeletDir, CNIConfDir: e.Config.CNIConfDir, CNIBinDir: e.Config.CNIBinDir,
	})
}

// awaitAddress finds this host's address. A host that has just booted may not have one yet.
func (e *Entry) awaitAddress(ctx context.Context) error {
	return e.retrier.until(ctx, func() (err error) {
		if e.Address, err = e.findAddress(); errors.Is(err, hostaddr.ErrNone) {
			return pki.Passing{Err: err}
		}
		return err
	})
}

// findAddress is the address that the user gave, or else the host's own.
func (e *Entry) findAddress() (netip.Addr, error) {
	if e.Config.Advertise != "" {
		return netip.MustParseAddr(e.Config.Advertise), nil
	}
	if e.Self != nil {
		return hostaddr.Default(e.Self.Cluster().ClusterCIDR, e.Self.Cluster().ServiceCIDR)
	}
	pods, services, err := e.Config.Ranges()
	if err != nil {
		return netip.Addr{}, err
	}
	return hostaddr.Default(pods, services)
}

// Moved tells the host's address if it is another one by now. One that was given is its owner's to change.
func (e *Entry) Moved() (now netip.Addr, moved bool) {
	now, err := e.findAddress()
	return now, err == nil && now != e.Address && e.Config.Advertise == ""
}

// SecondAddress is this host's own of IPv6, beside the one that it advertises, for a node in a cluster that has both versions; invalid if it has
// none that others could reach.
func (e *Entry) SecondAddress(second records.Second) netip.Addr {
	if !second.IsValid() || e.Config.Machine.Simulated() || e.Address.Is6() {
		return netip.Addr{}
	}
	return hostaddr.Second(second.Pods, second.Services)
}

// Public is the address at which clients reach this host through a 1:1 NAT, or invalid. An unusable address does not keep the pods from running.
func (e *Entry) Public() netip.Addr {
	public, err := e.Config.Public()
	if cluster := e.Self.Cluster(); cluster.ClusterCIDR.Contains(public) || cluster.ServiceCIDR.Contains(public) {
		err = fmt.Errorf("%s is inside the pod or Service CIDR", public)
	} else if public.IsValid() && e.Address.Is6() {
		err = errors.New("this host advertises no IPv4 address to translate it to")
	}
	if err != nil {
		e.log.Warn("ignoring the public address", "error", err)
		return netip.Addr{}
	}
	return public
}

// BehindRouter is this host's own address, if the one that it was given to advertise is on none of its interfaces; invalid otherwise.
func (e *Entry) BehindRouter() netip.Addr {
	if e.Config.Advertise == "" || e.Config.Machine.Simulated() {
		return netip.Addr{}
	}
	return hostaddr.Behind(e.Address)
}
