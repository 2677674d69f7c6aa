// Package keyring rotates the cluster's shared keys while the cluster runs.
//
// The meta shard holds the desired keys, encrypted with the encryption key. Every peer watches that record and reports the generation that it has
// ([Keyring.Follow]). The meta leader takes the next step of a rotation once all live peers have the previous one ([Keyring.Lead]). The steps are
// stored with the keys (pki.Turn), so a crash at any point loses nothing. A peer that was down fetches the keys from another peer when it returns
// (pki.ReturnService).
package keyring

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/background"
	"shoal/peer/pki"
	"shoal/peer/state/records"
)

const (
	// idleInterval is how often the keys in use are checked. rotationInterval is how often the record is read during a rotation.
	idleInterval     = 5 * time.Second
	rotationInterval = 500 * time.Millisecond
	// timeout bounds one poll.
	timeout = 10 * time.Second
)

// Members is the gossip membership.
type Members interface {
	Alive() []string
	SetKeys(keys [][]byte) error
}

// Peer applies the keys to the other components of a peer.
type Peer interface {
	// FetchKeys gets the keys from other peers, if this peer's keys cannot decrypt the record.
	FetchKeys(ctx context.Context) (*pki.Cluster, error)
	// UseKeys applies the keys. It is called repeatedly with the same keys.
	UseKeys(keys *pki.Cluster) error
	// RenewSecrets re-creates the stored data that the old keys have encrypted or signed.
	RenewSecrets(ctx context.Context) error
	// ForgetCAs removes the old keys from the places where they are published.
	ForgetCAs(ctx context.Context) error
}

// Keyring is one peer's part in key rotation. All exported fields are required.
type Keyring struct {
	Self    *pki.Peer
	Records *records.Records
	Members Members
	Peer    Peer
	// For 0.7: Version is that of this binary, for records.KeyHolder.
	Version string
	Clock   pki.Clock // the cluster's clock
	Log     *slog.Logger

	woken     chan struct{}
	noted     records.KeyHolder
	unread    bool // the last read of the record failed
	problem   string
	published uint64 // the last generation whose old keys were unpublished
}

// New initializes a keyring.
func New(k Keyring) *Keyring {
	k.woken = make(chan struct{}, 1)
	return &k
}

func (k *Keyring) wake() {
	select {
	case k.woken <- struct{}{}:
	default:
	}
}

// rotating reports whether a rotation's steps are following each other closely. The year for which an old key is only kept does not count.
func rotating(c *pki.Cluster) bool {
	return slices.ContainsFunc(pki.Kinds, func(kind pki.Kind) bool {
		turn := c.Turn(kind)
		return turn.Number <= turn.Condemned || turn.Phase != pki.Settled && (turn.Phase != pki.Kept || turn.Hurry)
	})
}

func interval(c *pki.Cluster) time.Duration {
	if rotating(c) {
		return rotationInterval
	}
	return idleInterval
}

// Follow keeps this peer's keys current until ctx is canceled. It reads the record when it changes, and polls only while it waits for something,
// because most peers of a large cluster have no local replica of it.
func (k *Keyring) Follow(ctx context.Context) error {
	ctx, following := background.New(ctx)
	defer following.Stop()
	following.Go(func() { k.Records.FollowKeys(ctx, k.wake) })
	for changed := true; ; {
		if changed || k.unread || k.problem != "" || rotating(k.Self.Cluster()) || len(k.Members.Alive()) < 2 {
			k.poll(ctx)
		} else {
			k.use(ctx, nil)
		}
		changed = false
		select {
		case <-ctx.Done():
			return nil
		case <-k.woken:
			changed = true
		case <-time.After(interval(k.Self.Cluster())):
		}
	}
}

// poll adopts the recorded keys, and applies them.
func (k *Keyring) poll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	k.use(ctx, k.adopt(ctx))
}

// use applies this peer's keys, and records its generation. err is why newer keys could not be adopted.
func (k *Keyring) use(ctx context.Context, err error) {
	cluster := k.Self.Cluster()
	// This runs even without a change, because anyone with the gossip key can add keys to the peers' gossip keyrings.
	err = errors.Join(err, k.Members.SetKeys(cluster.GossipKeys()), k.Peer.UseKeys(cluster))
	holder := records.KeyHolder{Generation: cluster.Generation, Version: k.Version}
	if err != nil {
		holder.Generation = min(holder.Generation, k.noted.Generation) // the peer has the keys, but has not applied them
		holder.Problem = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	if holder.Problem != k.problem {
		k.problem = holder.Problem
		if k.problem != "" {
			k.Log.Error("this peer has not applied the cluster's new keys yet", "error", holder.Problem)
		}
	}
	if holder != k.noted && k.Records.NoteKeyHolder(ctx, k.Self.ID, holder) == nil {
		k.noted = holder
	}
}

// adopt switches to newer keys, if there are any. An unreadable meta shard is no error here, because other components report it.
func (k *Keyring) adopt(ctx context.Context) error {
	sealed, _, err := k.Records.Keys(ctx, consensus.Local)
	k.unread = err != nil
	own := k.Self.Cluster()
	var next *pki.Cluster
	switch {
	case err == nil && sealed.Generation > own.Generation:
		if next, err = own.Open(sealed.Sealed); errors.Is(err, pki.ErrSealed) {
			next, err = k.Peer.FetchKeys(ctx)
		}
	case len(k.Members.Alive()) < 2:
		next, err = k.Peer.FetchKeys(ctx) // the peer may be alone because its keys are outdated
		if err != nil {
			return nil
		}
	default:
		return nil
	}
	if err != nil || next == nil {
		return err
	}
	changed, err := k.Self.Adopt(k.Clock.Now(), next)
	if changed {
		k.Log.Info("the cluster's keys have changed", "generation", next.Generation)
	}
	return err
}

// Lead advances rotations until ctx is canceled. It runs on the meta leader.
func (k *Keyring) Lead(ctx context.Context) error {
	problem := ""
	for {
		err := k.step(ctx)
		if err != nil && ctx.Err() == nil && err.Error() != problem {
			problem = err.Error()
			k.Log.Warn("the next step of a key rotation must wait", "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval(k.Self.Cluster())):
		}
	}
}

func (k *Keyring) step(ctx context.Context) error {
	c := k.Self.Cluster()
	if c.Generation == 0 || k.published == c.Generation && !due(c, k.Clock.Now()) {
		return nil
	}
	standing, err := k.Standing(ctx)
	if err != nil || len(standing.Awaited) > 0 {
		return err
	}
	if k.published != c.Generation {
		if err := k.Peer.ForgetCAs(ctx); err != nil {
			return fmt.Errorf("forget old keys: %w", err)
		}
		k.published = c.Generation
	}
	sealed, at, err := k.Records.Keys(ctx, consensus.Linearizable)
	if err != nil || sealed.Generation > c.Generation {
		return err
	}
	next, renewed := c, false
	for _, kind := range pki.Kinds {
		if next.Turn(kind).Phase == pki.Used && !renewed {
			if err := k.Peer.RenewSecrets(ctx); err != nil {
				return err
			}
			renewed = true
		}
		one, err := next.Next(kind, k.Clock.Now())
		if err != nil {
			return err
		}
		if one != nil {
			next = one
		}
	}
	if next == c {
		return nil
	}
	_, err = k.write(ctx, next, at)
	return err
}

func due(c *pki.Cluster, now time.Time) bool {
	return slices.ContainsFunc(pki.Kinds, func(kind pki.Kind) bool {
		turn := c.Turn(kind)
		return (turn.Phase != pki.Settled || turn.Number <= turn.Condemned) && !now.Before(c.Due(kind))
	})
}

func (k *Keyring) write(ctx context.Context, next *pki.Cluster, at store.Revision) (bool, error) {
	sealed, err := next.Seal()
	if err != nil {
		return false, err
	}
	written, err := k.Records.WriteKeys(ctx, records.SealedKeys{Generation: next.Generation, Sealed: sealed}, at)
	k.wake()
	return written, err
}

// Change writes the result of alter as the cluster's keys, and returns when this peer has adopted them. If alter returns nil, nothing is written.
func (k *Keyring) Change(ctx context.Context, alter func(*pki.Cluster) (*pki.Cluster, error)) error {
	written := uint64(0)
	for {
		sealed, at, err := k.Records.Keys(ctx, consensus.Linearizable)
		if err != nil {
			return fmt.Errorf("the cluster's records cannot be read: %w", err)
		}
		switch c := k.Self.Cluster(); {
		case sealed.Generation > c.Generation:
			k.wake() // this peer must adopt the recorded keys first
		case written > 0 && c.Generation >= written:
			return nil
		default:
			next, err := alter(c)
			if err != nil || next == nil {
				return err
			}
			done, err := k.write(ctx, next, at)
			if err != nil {
				return err
			}
			if done {
				written = next.Generation
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(rotationInterval / 5):
		}
	}
}
