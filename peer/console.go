package peer

import (
	"context"
	"errors"
	"net/http"

	"golang.org/x/sync/errgroup"

	"shoal/peer/api"
	"shoal/peer/backup/scheduler"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/adminserver"
	"shoal/peer/ops/console"
	"shoal/peer/state/history"
	"shoal/peer/transport/noderpc"
)

// What people see of the cluster: its past, the answers and the page.

// newPast is this peer's archive, and the way to those of the others.
func (s *server) newPast() *history.Reader {
	dir := s.Config.Dir()
	return &history.Reader{
		Host: s.host, PeerID: s.Self.ID, Members: s.members, Calls: s.nodecalls,
		Archive: &history.Archive{Dir: dir.History(), Replicas: s.host, Room: dir.Room, Log: s.log},
	}
}

// reached are the nodes of the cluster, as the API and the console ask for them.
func (s *server) reached() reachedNodes {
	leases := &heartbeat.Reader{Host: s.host, Calls: s.nodecalls, PeerID: s.Self.ID, Table: s.leases, Log: s.log}
	return reachedNodes{s.nodes, leases, &noderpc.Usages{Ask: s.nodes.Use}}
}

// withConsole is the API with the answers in it, and the page before it.
func (s *server) withConsole(ctx context.Context, nodes reachedNodes) http.Handler {
	s.console = console.New(ctx, console.Config{
		Name: s.Self.Name, Host: s.host, Records: s.records, Past: s.past, Rights: s.api, Access: s.api.Access(), Cluster: s.adminServices.state,
		Nodes: nodes, Unseal: s.api.Unseal, Admin: s.consoleAdmin(), Log: s.log,
	})
	s.api.ServeAnswers(s.console)
	admin := s.adminServices
	remote := adminapi.Calls{State: admin.state, Diagnosis: admin.state, Settings: admin.settings, Backups: admin.backups}
	remote.VolumeData = adminserver.Volumes{Peer: admin.self}
	remote.Network = adminserver.Network{Peer: admin.self}
	s.api.ServeAdmin(adminapi.RemotePath, adminapi.Remote(remote, api.IsAdministrator), adminapi.LongRunning)
	return s.console.Before(s.api.Handler())
}

// consoleAdmin gives the web UI the read-only calls of the admin API.
func (s *server) consoleAdmin() console.Admin {
	admin := s.adminServices
	volumes := adminserver.Volumes{Peer: admin.self}
	return console.Admin{
		Volumes: volumes.List, LocalVolumes: volumes.ListLocal,
		Settings: admin.settings.List, Keys: admin.keys.States, Certificates: admin.self.Certificates,
		Backups: func(ctx context.Context) (*adminapi.BackupStatus, error) {
			status, err := admin.backups.List(ctx)
			if errors.Is(err, scheduler.ErrOff) {
				return nil, nil
			}
			return status, err
		},
	}
}

// remember keeps the past as the cluster's settings say, and tells people what needs them.
func (s *server) remember(ctx context.Context, group *errgroup.Group) {
	for _, run := range []func(context.Context){s.past.Archive.Run, s.adminServices.state.RunNotifier, s.followPastLimits} {
		group.Go(func() error {
			run(ctx)
			return nil
		})
	}
}

func (s *server) followPastLimits(ctx context.Context) {
	s.records.FollowPast(ctx, func() {
		if past, err := s.records.Past(ctx); err == nil { // or it is called again
			s.past.Archive.SetLimits(history.Limits{Age: past.Age, Bytes: past.Bytes})
		}
	})
}
