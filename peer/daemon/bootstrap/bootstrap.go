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
	"sync"
	"sync/atomic"
	"time"

	"shoal/peer/daemon/config"
	"shoal/peer/host/hostaddr"
	"shoal/peer/maintenance/uninstall"
	"shoal/peer/network/dataplane"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/apiendpoint"
)

// Entry is the result of bootstrapping, before any component runs: the peer's identity, its address and how it started.
type Entry struct {
	// Config is the given configuration, plus what earlier starts stored.
	Config  config.Config
	Start   Start
	Self    *pki.Peer
	Address netip.Addr // advertised to the other peers
	Seeds   []string   // possible addresses of other peers
	// API is the stable API endpoint as this peer last knew it before this start.
	API apiendpoint.Endpoint
	// verified is set once another peer has responded, and so has checked that this data directory is not a copy (see copy.go).
	verified atomic.Bool
	// incarnation is the data directory's current incarnation.
	incarnation atomic.Uint64
	chosen      hostaddr.Choice // the address for the next start
	log         *slog.Logger
	retrier     *Retrier
	offline     bool // no quorum responded, so this host started from its stored state

	clusterFileMu sync.Mutex // held while the cluster file is written

	confirmed    bool // a full peer recorded this guest at its start
	guestProblem atomic.Pointer[string]
}

// Enter creates or loads this peer's identity and finds its address. It logs and retries transient errors, such as a
// cluster whose first host is not up yet. An error that would recur at every start is [Final].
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
	if e.Start != Resuming { // for a resuming peer, the socket holder may be holding the port
		if err := e.retrier.until(ctx, func() error { return cfg.PortFree(ctx) }); err != nil {
			return nil, err
		}
	}
	switch e.Start {
	case Founding:
		err = e.found(ctx)
	case Joining:
		err = e.join(ctx)
	default:
		err = e.resume(ctx)
	}
	if err == nil {
		e.saveChoice()
		if e.Start != Resuming || e.Self.Guest() { // the others have yet to check their guests
			e.endFirstStart()
		}
	}
	return e, err
}

// Endpoint is where the other peers and the host's clients reach the API.
func (e *Entry) Endpoint() netip.AddrPort {
	return netip.AddrPortFrom(e.Address, uint16(e.Config.Port))
}

// LinkMTU returns the MTU of the link to the other hosts, or 0 on a simulated machine.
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
	if err := e.checkFormerCluster(ctx); err != nil {
		return err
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
	return e.recordStart(0)
}

// prepare generates this peer's own keys. Keys from an earlier attempt are reused only on the machine that generated them: a VM template
// may have been taken from a host that was still waiting to join.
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
	joiner := e.joiner()
	joiner.Token = token
	joiner.Pending = pending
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
		return Final{errors.Join(err, e.recordStart(0))}
	}
	if !joined.Vetted {
		if err := e.refuseOldPeers(ctx); err != nil {
			return errors.Join(err, e.recordStart(0))
		}
	}
	e.log.Info("joined the cluster", "cluster", e.Self.Cluster().ID, "peer", e.Self.ID, "name", e.Self.Name, "guest", e.Self.Guest())
	return e.recordStart(0)
}

func (e *Entry) resume(ctx context.Context) error {
	if err := e.awaitAddress(ctx); err != nil {
		return err
	}
	e.Seeds = append(e.Seeds, e.Config.Dir().Seeds()...)
	if err := e.refuseOldPeers(ctx); err != nil {
		return err
	}
	if e.Self.Guest() {
		return e.resumeGuest(ctx)
	}
	former := make(chan string, 1)
	go func() { former <- e.probePreviousAddress(ctx) }()
	now := time.Now()
	resp, err := e.rejoin(ctx, now)
	if err != nil {
		return err
	}
	if elsewhere := cmp.Or(resp.Elsewhere, <-former); elsewhere != "" {
		return e.errElsewhere(elsewhere)
	}
	e.verified.Store(resp.Cluster != nil)
	if err := e.recordStart(resp.Incarnation); err != nil {
		return err
	}
	if off := pki.CheckClock(now, resp.Time); off != nil && !resp.Time.IsZero() {
		e.log.Warn("this host's clock is wrong: until it is set, this peer signs with the other peers' time", "here", now, "there", resp.Time)
		now = resp.Time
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

// NoteHost records what the peer is about to change on this host, so that an uninstall can revert it.
func (e *Entry) NoteHost(second records.Second) error {
	if e.Config.Machine.Simulated() {
		return nil
	}
	before, _ := e.cachedHost() // keeps the values that are read later in startup and never change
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
		KubeletDir: e.Config.KubeletDir, CNIConfDir: e.Config.CNIConfDir, CNIBinDir: e.Config.CNIBinDir, ClusterFile: e.Config.ClusterFile(),
	})
}

// SecondAddress returns this host's IPv6 address in a dual-stack cluster, in addition to the advertised IPv4 address. The result is invalid
// if the host has none that other hosts could reach.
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

// BehindRouter returns this host's local address if the --advertise address is on none of its interfaces, and otherwise an invalid address.
func (e *Entry) BehindRouter() netip.Addr {
	if e.Config.Advertise == "" || e.Config.Machine.Simulated() {
		return netip.Addr{}
	}
	return hostaddr.Behind(e.Address)
}
