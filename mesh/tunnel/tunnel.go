package tunnel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// Device is one WireGuard interface: the kernel's, a TUN interface with wireguard-go, or a simulated one.
type Device interface {
	// Name is the interface's name.
	Name() string
	// Home says who carries the packets.
	Home() Home
	// Settle has them carried by what outlives this process, if there is such a thing, and reports whether it does from now on and knows neither key
	// nor peers. Routes stay.
	Settle() (blank bool, err error)
	// Have reads the configuration and the routes through the interface.
	Have() (Have, error)
	// Configure carries out plan: first the peers in one call, then the routes. After an error any part may be in effect.
	Configure(plan Plan) error
	// Peers reports the traffic per peer; IDs are empty.
	Peers() ([]PeerStatus, error)
	// Revive makes the interface again if it is gone or down, without peers and routes, and reports whether it was.
	Revive() (gone bool, err error)
	// SetMTU changes the interface's MTU.
	SetMTU(mtu int) error
	// Close removes the interface.
	Close() error
}

// Home is who carries the packets of a tunnel.
type Home string

// All that there are.
const (
	Kernel   Home = "kernel"
	StandsIn Home = "stand-in" // a process that goes on when this one ends
	Here     Home = "peer"     // this process, so that the tunnel pauses when it ends
)

// StandIn is a process that outlives this one. Where the kernel has no WireGuard, it carries the tunnel's packets.
type StandIn interface {
	// Carries returns a descriptor of the interface of that name if it carries its packets, and -1 if it could. It fails where there is none.
	Carries(name string) (descriptor int, err error)
	// Carry has it begin. The descriptor stays the caller's.
	Carry(name string, descriptor int) error
	// Drop has it end.
	Drop(name string) error
	// Changes has a place after a stand-in has come, or gone.
	Changes() <-chan struct{}
}

// Config says which interface Open makes.
type Config struct {
	Interface string  // at most 15 bytes; unique on the machine, also across network namespaces
	MTU       int     // bytes; 0 means DefaultMTU
	StandIn   StandIn // nil if nothing outlives this process
	// Newcomer says that no other host has had a session with this one yet.
	Newcomer bool
	// Outside has the packets carried outside the kernel also where that has WireGuard: tests need both on every machine.
	Outside bool
	Logger  *slog.Logger
}

// Tunnel keeps a Device as wanted.
type Tunnel struct {
	device   Device
	logger   *slog.Logger
	standIns <-chan struct{} // of StandIn; nil if that does not matter

	mu   sync.Mutex
	have *Have // what the device has since the last successful Sync; nil: ask it
	want *Want // of the last Sync, as far as it could be had; nil: there was none
	ids  map[Key]string
	// claims are those of want. They are nil unless the last Sync or Add has applied all of its peers.
	claims *claims
}

// New wraps a device. Open is the usual way to get one.
func New(device Device, logger *slog.Logger) *Tunnel {
	if logger == nil {
		logger = slog.Default()
	}
	return &Tunnel{device: device, logger: logger, ids: map[Key]string{}}
}

// Sync makes the tunnel what want says, in one configuration call. Peers that Want.Admit leaves out are reported as
// ErrConflict after the rest was applied. After any other error the next Sync reads the device anew.
func (t *Tunnel) Sync(_ context.Context, want Want) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	want, claims, conflicts := want.admit()
	t.want, t.claims = &want, nil
	if t.have == nil {
		have, err := t.device.Have()
		if err != nil {
			return errors.Join(conflicts, fmt.Errorf("read tunnel %s: %w", t.device.Name(), err))
		}
		t.have = &have
	}
	if plan := Diff(want, *t.have); !plan.Empty() {
		if err := t.configure(plan, *t.have); err != nil {
			return errors.Join(conflicts, err)
		}
		t.logger.Debug("tunnel configured", "interface", t.device.Name(),
			"added", len(plan.Add), "updated", len(plan.Update), "removed", len(plan.Remove))
	}
	if t.ids = claims.keys; conflicts == nil {
		t.claims = claims
	}
	return conflicts
}

// Add adds peers to those of the last Sync, without comparing the others with the device. It returns false if that does not give what Sync
// would: after a conflict, an error or Refresh. Then call Sync with all peers.
func (t *Tunnel) Add(peers []Peer) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	claims := t.claims
	if claims == nil || t.have == nil {
		return false
	}
	t.claims = nil
	more := *t.want
	more.Peers = make([]Peer, 0, len(peers))
	for _, p := range peers {
		if p.AllowedIPs = normal(p.AllowedIPs); !claims.takeLater(p) {
			return false
		}
		more.Peers = append(more.Peers, p)
	}
	plan := Diff(more, Have{PrivateKey: more.PrivateKey, ListenPort: more.ListenPort})
	if !plan.Empty() && t.device.Configure(plan) != nil { // Sync reports an error that stays
		t.have = nil
		return false
	}
	added := Have{}.Apply(plan)
	t.have.Peers, t.have.Routes = append(t.have.Peers, added.Peers...), append(t.have.Routes, added.Routes...)
	t.want.Peers, t.claims = append(t.want.Peers, more.Peers...), claims
	return true
}

// configure carries out a plan for a device that has this.
func (t *Tunnel) configure(plan Plan, have Have) error {
	if err := t.device.Configure(plan); err != nil {
		t.have = nil
		return fmt.Errorf("configure tunnel %s: %w", t.device.Name(), err)
	}
	after := have.Apply(plan)
	t.have = &after
	return nil
}

// Refresh makes the next Sync compare with the device itself, undoing what others changed there meanwhile (and
// endpoints that the peers' own packets have moved).
func (t *Tunnel) Refresh() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.have = nil
}

// Run has the stand-in carry the packets whenever there is one, until ctx ends.
func (t *Tunnel) Run(ctx context.Context) error {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.standIns:
		case <-again:
		}
		again = nil
		if err := t.settle(); err != nil {
			t.logger.Warn("no process runs the tunnel between pods of this host and other hosts, trying again", "error", err)
			again = time.After(settleAgain)
		}
	}
}

// settleAgain is the pause after a failure.
const settleAgain = 200 * time.Millisecond

// settle gives who carries the packets from now on what the last one knew.
func (t *Tunnel) settle() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	known, err := t.device.Have()
	if err != nil && t.have != nil {
		known = *t.have // who has carried them is gone
	}
	blank, err := t.device.Settle()
	if blank {
		t.have = nil // until it is configured
	}
	if err != nil || t.have != nil {
		return err
	}
	if blank {
		t.logger.Info("another process runs the userspace tunnel", "interface", t.device.Name(), "carried by", t.device.Home())
	}
	if t.want == nil {
		return nil
	}
	have, err := t.device.Have()
	if err != nil {
		return fmt.Errorf("read tunnel %s: %w", t.device.Name(), err)
	}
	want := t.want.learned(known)
	return t.configure(Diff(want, have), have)
}

// Status is the tunnel as it is.
type Status struct {
	Interface string
	Home      Home
	Peers     []PeerStatus
}

// Status reads the device.
func (t *Tunnel) Status() (Status, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	peers, err := t.device.Peers()
	if err != nil {
		return Status{}, fmt.Errorf("read tunnel %s: %w", t.device.Name(), err)
	}
	for i := range peers {
		peers[i].ID = t.ids[peers[i].PublicKey]
	}
	return Status{Interface: t.device.Name(), Home: t.device.Home(), Peers: peers}, nil
}

// SetMTU changes how large packets may be. Larger ones that are on their way are answered as the path wants it.
func (t *Tunnel) SetMTU(mtu int) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.device.SetMTU(mtu); err != nil {
		return fmt.Errorf("set the MTU of tunnel %s to %d: %w", t.device.Name(), mtu, err)
	}
	return nil
}

// Home says who carries the packets.
func (t *Tunnel) Home() Home {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.device.Home()
}

// Interface is the interface's name.
func (t *Tunnel) Interface() string { return t.device.Name() }

// Close removes the interface and with it the routes.
func (t *Tunnel) Close() error { return t.device.Close() }
