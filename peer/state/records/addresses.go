package records

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/placement/pool"
)

// Addresses is the LoadBalancer IP pool with its allocations, for Services and Gateways.
type Addresses struct {
	Pool  pool.Pool // if empty, the nodes' addresses are used
	Given map[netip.Addr]Given
}

// Given is the allocation of one address.
type Given struct {
	pool.Owner
	// Holder is the ID of the peer that last began to announce the address. That peer keeps it as long as it is alive.
	Holder string `json:"holder,omitempty"`
}

// poolRecord is the stored form of the pool.
type poolRecord struct {
	Ranges []string `json:"ranges"`
}

const (
	addressKeys = "/shoal/addresses/"
	poolKey     = addressKeys + "pool"
)

// AddressBook reads and writes the pool and its allocations.
type AddressBook struct{ records *Records }

// AddressBook returns the cluster's AddressBook.
func (r *Records) AddressBook() AddressBook { return AddressBook{r} }

// Read returns the pool and its allocations. A local read can be stale.
func (b AddressBook) Read(ctx context.Context, level consensus.ReadLevel) (Addresses, error) {
	found := Addresses{Given: map[netip.Addr]Given{}}
	list, err := b.records.list(ctx, addressKeys, level)
	if err != nil {
		return found, err
	}
	for name, value := range list {
		if addressKeys+name == poolKey {
			if found.Pool, err = decodePool(value); err != nil {
				return found, fmt.Errorf("record %s: %w", poolKey, err)
			}
			continue
		}
		address, err := netip.ParseAddr(name)
		if err != nil {
			continue // a record of a newer version
		}
		var given Given
		if err := json.Unmarshal(value, &given); err != nil {
			return found, fmt.Errorf("record %s%s: %w", addressKeys, name, err)
		}
		found.Given[address] = given
	}
	return found, nil
}

func decodePool(value []byte) (pool.Pool, error) {
	var record poolRecord
	if err := json.Unmarshal(value, &record); err != nil {
		return nil, err
	}
	var all pool.Pool
	for _, text := range record.Ranges {
		some, err := pool.Parse(text)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// SetPool replaces the pool. An empty pool turns it off.
func (b AddressBook) SetPool(ctx context.Context, p pool.Pool) error {
	return change(ctx, b.records, poolKey, func(record *poolRecord) {
		record.Ranges = []string{}
		for _, one := range p {
			record.Ranges = append(record.Ranges, one.String())
		}
	})
}

// Give allocates an address, and returns false if it is taken. So a deposed leader and its successor cannot allocate it twice.
func (b AddressBook) Give(ctx context.Context, address netip.Addr, owner pool.Owner) (bool, error) {
	value, err := json.Marshal(Given{Owner: owner})
	if err != nil {
		return false, err
	}
	key := addressKeys + address.String()
	result, err := b.records.host.Propose(ctx, consensus.MetaShard, store.Transaction{
		Conditions: []store.Condition{{Key: key}}, Ops: []store.Op{{Key: key, Value: value}},
	})
	return result.OK, err
}

// Release frees an address, if it still has this owner.
func (b AddressBook) Release(ctx context.Context, address netip.Addr, owner pool.Owner) error {
	return b.change(ctx, address, func(given Given) (Given, bool) { return Given{}, given.Owner == owner })
}

// Hold records which peer announces an allocated address.
func (b AddressBook) Hold(ctx context.Context, address netip.Addr, peerID string) error {
	return b.change(ctx, address, func(given Given) (Given, bool) {
		changed := given.Holder != peerID
		given.Holder = peerID
		return given, changed
	})
}

// change updates an existing allocation if alter returns true. An empty owner deletes it.
func (b AddressBook) change(ctx context.Context, address netip.Addr, alter func(Given) (Given, bool)) error {
	key := addressKeys + address.String()
	for {
		var given Given
		at, err := b.records.read(ctx, key, consensus.Linearizable, &given)
		if err != nil || at == 0 {
			return err
		}
		next, changed := alter(given)
		if !changed {
			return nil
		}
		op := store.Op{Key: key, Delete: next.Owner == pool.Owner{}}
		if !op.Delete {
			if op.Value, err = json.Marshal(next); err != nil {
				return err
			}
		}
		result, err := b.records.host.Propose(ctx, consensus.MetaShard, store.Transaction{
			Conditions: []store.Condition{{Key: key, Revision: at}}, Ops: []store.Op{op},
		})
		if err != nil || result.OK {
			return err
		}
	}
}

// Follow calls changed at the start and whenever the pool or an allocation may have changed, until ctx is canceled.
func (b AddressBook) Follow(ctx context.Context, changed func()) {
	b.records.follow(ctx, addressKeys, changed)
}

// Of returns an owner's address, or the zero Addr.
func (a Addresses) Of(owner pool.Owner) netip.Addr {
	var found []netip.Addr
	for address, given := range a.Given {
		if given.Owner == owner {
			found = append(found, address)
		}
	}
	if len(found) == 0 {
		return netip.Addr{}
	}
	return slices.MinFunc(found, netip.Addr.Compare)
}
