package leadership

import (
	"context"
	"log/slog"
	"sync"

	"shoal/consensus"
	"shoal/peer/admin/adminserver"
	"shoal/peer/api"
	"shoal/peer/daemon/external"
	"shoal/peer/daemon/nodeclient"
	"shoal/peer/leader/datashard"
	"shoal/peer/node"
	"shoal/peer/node/events"
	"shoal/peer/state/records"
	"shoal/placement/turn"
)

// Data is what this peer needs to lead data shards.
type Data struct {
	Host    *consensus.Host
	Records *records.Records
	API     *api.Server
	Nodes   *nodeclient.Nodes
	Edge    *external.Edge
	Events  events.Source
	// Leading exposes the running loops, for questions about why a pod is where it is.
	Leading *adminserver.Leading
	Log     *slog.Logger
}

// Lead runs a shard's turns until ctx ends.
func (d *Data) Lead(ctx context.Context, shard uint64) error {
	recorders, end := d.Events.Recorders(ctx)
	defer end()
	authority := d.Host.Authority(shard)
	ctx, endTerm := beginTerm(ctx, d.Host, authority)
	defer endTerm()
	read, err := datashard.NewScaleReader(d.API.Loopback())
	if err != nil {
		return err
	}
	budgets, err := datashard.NewBudgetReader(d.API.Loopback())
	if err != nil {
		return err
	}
	commit := confirmedCommitter{authority: authority, api: d.API}
	loop := datashard.New(datashard.Config{
		Shard: shard, Host: d.Host, Commit: commit, Reserve: d.Nodes.Reserver(shard), Events: datashard.NewEvents(recorders),
		ReadScale: read, ReadBudgets: budgets, DryRun: d.API.DryRunSuccessor,
		Balancers: &d.Edge.Balancers, Addresses: &d.Edge.Addresses, Options: turn.Options{Repair: repairOptions(), NodeProvisioner: node.Provisioner},
		Log: d.Log,
	})
	defer d.Leading.Set(shard, loop)()
	ctx, cancel := context.WithCancel(ctx)
	var settling sync.WaitGroup
	defer settling.Wait()
	defer cancel()
	settling.Go(func() { d.Records.SettleNamespaces(ctx, shard, d.Log) })
	return loop.Run(ctx)
}
