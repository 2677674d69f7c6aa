package edge

import (
	"context"
	"errors"
	"time"

	"shoal/consensus"
	"shoal/peer/meta"
	"shoal/peer/records"
	"shoal/placement"
)

// followAddresses asks a majority the first time, if there is one: this host's copy may be from before it was away, when the addresses were its own.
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
				e.Log.Error("which addresses load balancers have could not be read", "error", err)
			}
			return
		}
		e.Addresses.Set(addresses)
	})
}

// GiveAddresses gives them to Services and Gateways, for as long as this peer leads the meta shard.
func (e *Edge) GiveAddresses(ctx context.Context, event func(placement.Event)) {
	giver := &meta.Addresses{
		Host: e.Host, Records: e.Records, Given: &e.Addresses, Balancers: &e.Balancers, Refused: &e.refused, Event: event, Log: e.Log,
	}
	if open := e.open.Load(); open != nil {
		giver.Others = &open.gateway.Claims
	}
	err := records.Retry(ctx, e.Log, "give addresses", giver.Run)
	if err != nil && !errors.Is(err, context.Canceled) {
		e.Log.Error("Services get no addresses any more", "error", err)
	}
}
