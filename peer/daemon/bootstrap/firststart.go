package bootstrap

import (
	"context"
	"sync"
	"time"

	"shoal/internal/rules/protocol"
	"shoal/mesh/relay"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/adminapi"
)

// A first start is the first one of a release in a data directory. The command or the package that installed the release may be too old to check
// anything, so the peer checks for itself that no live member is too old. If one is, the peer exits, and the upgrade rolls back.
//
// Members that are down do not count, so all peers may be stopped and upgraded together. Later starts check nothing: an old peer that returns
// must not keep the others from restarting. They refuse its connections instead.

// levelTimeout bounds the wait for the full peers' levels, and guestLevelTimeout for those of guests, which first hash their binaries. Tests raise
// the first.
var levelTimeout, guestLevelTimeout = 2 * time.Second, 10 * time.Second

func (e *Entry) isFirstStart() bool { return e.Config.Dir().Level() < protocol.Current }

// endFirstStart records that the checks have passed. If that fails, the next start repeats them.
func (e *Entry) endFirstStart() {
	if !e.isFirstStart() {
		return
	}
	if err := e.Config.Dir().NoteLevel(protocol.Current); err != nil {
		e.log.Warn("could not record this release's first start", "error", err)
	}
}

// refuseOldPeers returns a [Final] error at a first start if a full peer that is too old responds.
func (e *Entry) refuseOldPeers(ctx context.Context) error {
	if !e.isFirstStart() {
		return nil
	}
	addresses := e.others(nil)
	if state := e.Self.GuestState(); state != nil {
		for _, contact := range state.Trusted {
			if !relay.Leads(contact.Address) {
				addresses = append(addresses, contact.Address.String())
			}
		}
	}
	return refuseOld(ctx, levelTimeout, addresses, func(ctx context.Context, address string) (string, protocol.Level, error) {
		return e.Self.LevelAt(ctx, e.Config.Machine.Network().Dial, address)
	})
}

// RefuseOldGuests ends the first start of a full peer. It returns a [Final] error if a guest that is too old responds. Only the store knows the
// guests, so call it once guests follows the store, and before anything is written there.
func (e *Entry) RefuseOldGuests(ctx context.Context, guests *records.Guests,
	post func(ctx context.Context, peerID, path string, request, response any) error) error {
	if !e.isFirstStart() {
		return nil
	}
	if changed := guests.Changed(); !guests.Known() {
		select {
		case <-changed:
		case <-time.After(levelTimeout): // a peer without a replica of the meta shard needs another peer
		case <-ctx.Done():
		}
	}
	recorded := guests.All()
	var suspects []string // a record is outdated if its guest was upgraded while the full peers were down
	for id, record := range recorded {
		if protocol.Of(record.Level, record.Version) < protocol.Oldest {
			suspects = append(suspects, id)
		}
	}
	err := refuseOld(ctx, guestLevelTimeout, suspects, func(ctx context.Context, id string) (string, protocol.Level, error) {
		var running adminapi.Running
		err := post(ctx, id, noderpc.ProgramPath, struct{}{}, &running)
		return recorded[id].Name, protocol.Of(running.Level, running.Version), err
	})
	if err == nil && ctx.Err() == nil {
		e.endFirstStart()
	}
	return err
}

// refuseOld asks all members at once for their names and levels, and judges those that respond in time.
func refuseOld(ctx context.Context, timeout time.Duration, members []string,
	ask func(ctx context.Context, member string) (string, protocol.Level, error)) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	levels := protocol.Peers{}
	for _, member := range members {
		all.Go(func() {
			if name, level, err := ask(ctx, member); err == nil {
				mu.Lock()
				defer mu.Unlock()
				levels[name] = level
			}
		})
	}
	all.Wait()
	return final(levels.RefuseOld())
}
