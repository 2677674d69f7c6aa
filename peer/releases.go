package peer

import (
	"context"
	"sync/atomic"
	"time"

	"shoal/consensus"
	"shoal/peer/apps/release"
	"shoal/peer/wire/setting"
)

// serveReleases adds the release API to this peer's API.
func (s *server) serveReleases() (err error) {
	config := release.Config{
		API: s.api, History: s.history, Now: s.clock.Now, Log: s.log, BackupsOff: s.backupsOff, VolumeDisk: s.nodes.VolumeDisk,
		Settings: s.releaseSettings, Records: s.records, LastKnown: s.node.Network().LastKnown.Objects,
	}
	if s.volumes != nil {
		config.Volume = s.volumes.Get
	}
	if s.releases, err = release.New(config); err == nil {
		s.api.ServeReleases(s.releases)
	}
	return err
}

func (s *server) releaseSettings(ctx context.Context) (release.Settings, error) {
	addresses, err := s.records.AddressBook().Read(ctx, consensus.Local)
	if err != nil {
		return release.Settings{}, err
	}
	guests, err := s.records.GuestNamespaces(ctx, consensus.Local)
	return release.Settings{AddressPool: len(addresses.Pool) > 0, GuestNamespaces: guests}, err
}

// keepDeleted returns a reader of the setting keep-deleted, for writes of Secrets. Those writes must not fail when the meta shard is
// unavailable, so the reader falls back to the last known value, or to the default.
func (s *server) keepDeleted() func(context.Context) time.Duration {
	var last atomic.Int64
	last.Store(int64(setting.DefaultKeepDeleted))
	return func(ctx context.Context) time.Duration {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if keep, err := s.records.KeepDeleted(ctx); err == nil {
			last.Store(int64(keep))
		}
		return time.Duration(last.Load())
	}
}
