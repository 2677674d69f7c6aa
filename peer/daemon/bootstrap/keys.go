package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"shoal/peer/daemon/config"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
)

// comeBack gets the cluster's keys as they are now, if another peer is there: they may have been replaced while this one was away. A token for
// a CA that is not known here proves the cluster anew. It returns what the others say, which is nothing if none is there.
func (e *Entry) comeBack(ctx context.Context, now time.Time) (pki.Return, error) {
	if e.Config.Token != "" {
		token, err := pki.ParseToken(e.Config.Token)
		if err != nil {
			return pki.Return{}, err
		}
		if foreign := e.Self.CheckToken(token); foreign != nil && token.ID != e.Config.Dir().UsedToken() {
			told, err := e.ask(ctx, e.Config.Addresses, token)
			if err != nil || told.Cluster == nil {
				return told, errors.Join(foreign, err)
			}
			_, err = e.Self.Adopt(now, told.Cluster)
			return told, err
		}
	}
	told, err := e.ask(ctx, e.others(nil), pki.Token{})
	switch {
	case pki.Removed(err):
		return told, e.NoteRemoved()
	case err != nil || told.Cluster == nil:
		level := slog.LevelDebug // that nobody is there is said elsewhere
		if errors.Is(err, pki.ErrForeignCluster) {
			level = slog.LevelWarn
		}
		e.log.Log(ctx, level, "no other peer confirms whether the cluster's keys have changed", "error", err)
		return told, nil
	}
	changed, err := e.Self.Adopt(now, told.Cluster)
	if changed {
		e.log.Info("the cluster's keys were rotated while this peer was down", "generation", told.Cluster.Generation)
	}
	return told, err
}

// NoteRemoved writes down that the cluster does not count this peer among its own any more, and returns what the user is told, now and at every
// later start. A peer that was removed in order to become a guest gets ErrTrustChanged.
func (e *Entry) NoteRemoved() error {
	if !e.Self.Guest() && pki.StagedGuest(e.Config.DataDir) != nil {
		return errors.Join(ErrTrustChanged, e.Config.Dir().Set(datadir.Demoted))
	}
	return errors.Join(errRemoved(e.Config), e.Config.Dir().Set(datadir.Removed))
}

func errRemoved(c config.Config) error {
	if c.Dir().HasLocalVolumes() {
		return Final{fmt.Errorf("this peer was removed from its cluster: empty %s and join again with a token (`peer token create` on any peer), "+
			"but first copy the data of its local volumes out of %s", c.DataDir, c.Dir().LocalVolumes())}
	}
	return Final{fmt.Errorf("this peer was removed from its cluster: empty %s and join again with a token (`peer token create` on any peer)",
		c.DataDir)}
}

// FetchKeys asks the other peers that are known, here or to gossip, for the cluster's keys as they are now.
func (e *Entry) FetchKeys(ctx context.Context, known []netip.AddrPort) (*pki.Cluster, error) {
	told, err := e.ask(ctx, e.others(known), pki.Token{})
	return told.Cluster, err
}

// others are all addresses at which another peer of the cluster may be: those of old, and those that gossip knows.
func (e *Entry) others(known []netip.AddrPort) []string {
	addresses := slices.Clone(e.Seeds)
	for _, address := range known {
		addresses = append(addresses, address.String())
	}
	slices.Sort(addresses)
	return slices.DeleteFunc(slices.Compact(addresses), func(address string) bool { return address == e.Endpoint().String() })
}
