package external

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"shoal/consensus"
	"shoal/mesh/announce"
	"shoal/peer/leader/meta"
	"shoal/peer/state/feed"
	"shoal/peer/state/lastknown"
	"shoal/peer/state/records"
	"shoal/placement"
)

// followAddresses watches the pool's assignments. The first read uses a quorum if there is one, because this peer's replica may date from
// before an outage, when the addresses were still assigned to it.
func (e *Edge) followAddresses(ctx context.Context) {
	level := consensus.Linearizable
	e.Records.AddressBook().Follow(ctx, func() {
		limited, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		addresses, err := e.Records.AddressBook().Read(limited, level)
		if err != nil && level == consensus.Linearizable {
			addresses, err = e.Records.AddressBook().Read(ctx, consensus.Local)
		}
		level = consensus.Local
		if err != nil {
			if ctx.Err() == nil {
				e.Log.Error("could not read the load balancer addresses", "error", err)
			}
			return
		}
		e.Addresses.Set(addresses)
	})
}

// GiveAddresses assigns pool addresses to Services and Gateways, for as long as this peer leads the meta shard.
func (e *Edge) GiveAddresses(ctx context.Context, event func(placement.Event)) {
	giver := &meta.Addresses{
		Host: e.Host, Records: e.Records, Given: &e.Addresses, Balancers: &e.Balancers, Refused: &e.refused, Event: event, Log: e.Log,
		Current: func(ctx context.Context, namespace string) bool {
			prefixes := []string{feed.Services}
			if e.open.Load() != nil {
				prefixes = append(prefixes, feed.Gateways)
			}
			return e.Node.Network().LastKnown.StateOf(ctx, e.Host, namespace, prefixes...) == lastknown.Live
		},
	}
	if open := e.open.Load(); open != nil {
		giver.Others = &open.gateway.Claims
	}
	err := records.Retry(ctx, e.Log, "give addresses", giver.Run)
	if err != nil && !errors.Is(err, context.Canceled) {
		e.Log.Error("load balancer address allocation has stopped", "error", err)
	}
}

// tellConflicts reports other machines that have a pool address or the API address, until ctx ends.
func (e *Edge) tellConflicts(ctx context.Context, pooled, api <-chan announce.Conflict) {
	var events record.EventRecorder
	for {
		var message string
		select {
		case <-ctx.Done():
			return
		case found := <-pooled:
			given, _ := e.Addresses.Get()
			message = fmt.Sprintf("The machine %s also has %s, which the pool assigned to %v: remove the address from the pool or from that machine",
				found.Other, found.Address, given.Given[found.Address].Owner)
		case found := <-api:
			message = fmt.Sprintf("The machine %s also has the API address %s: change api-address, or remove the address from that machine",
				found.Other, found.Address)
		}
		if events == nil {
			recorders, end := e.Events.Recorders(ctx)
			defer end()
			events = recorders("peer")
		}
		events.Event(e.Events.Reference(), corev1.EventTypeWarning, "AddressConflict", message)
	}
}
