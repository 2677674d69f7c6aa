package lostpods

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/lru"

	"shoal/consensus"
	"shoal/peer/state/feed"
	"shoal/peer/state/projection"
)

// cachedCIDRs limits the memory of a Directory.
const cachedCIDRs = 256

// Directory finds the pods that have addresses. It needs the store of a full peer.
//
// The store has no index by address, so a miss scans all pods. The directory remembers the keys that it has found, runs one scan at a time, and
// lets the callers that wait together share a scan.
type Directory struct {
	store    feed.Source
	scans    *lru.Cache // of scan, by pod CIDR
	scanning *semaphore.Weighted
	begun    atomic.Uint64 // the number of the latest scan
}

// scan has the pods of one CIDR.
type scan struct {
	number uint64
	pods   map[netip.Addr]location
}

type location struct {
	shard uint64
	key   string
}

// NewDirectory returns a directory that reads nothing until it is asked.
func NewDirectory(store feed.Source) *Directory {
	return &Directory{store: store, scans: lru.New(cachedCIDRs), scanning: semaphore.NewWeighted(1)}
}

// Unassigned returns those of the IPv4 addresses that no unfinished pod had at some time during the call. It may miss an address whose pod was
// just deleted. It fails if a data shard has no quorum.
func (d *Directory) Unassigned(ctx context.Context, addresses []netip.Addr) (unassigned []netip.Addr, err error) {
	if i := slices.IndexFunc(addresses, func(a netip.Addr) bool { return !a.Is4() }); i >= 0 {
		return nil, fmt.Errorf("%s is not an IPv4 address", addresses[i])
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	outdated := d.begun.Load()
	for _, address := range addresses {
		known := d.cached(cidrOf(address))
		if known.number <= outdated && !d.stillAssigned(ctx, known, address) {
			if known, err = d.scanAfter(ctx, outdated, cidrOf(address)); err != nil {
				return nil, err
			}
		}
		if _, assigned := known.pods[address]; !assigned {
			unassigned = append(unassigned, address)
		}
	}
	return unassigned, nil
}

func (d *Directory) cached(cidr netip.Prefix) scan {
	value, _ := d.scans.Get(cidr)
	known, _ := value.(scan)
	return known
}

// stillAssigned may read a stale replica, which only delays a reset.
func (d *Directory) stillAssigned(ctx context.Context, known scan, address netip.Addr) bool {
	at, found := known.pods[address]
	if !found {
		return false
	}
	kv, found, _, err := d.store.Get(ctx, at.shard, at.key, consensus.Local)
	if err != nil || !found {
		return false
	}
	current, err := addressOf(kv.Value)
	return err == nil && current == address
}

// scanAfter returns a scan that began after the one with the number outdated.
func (d *Directory) scanAfter(ctx context.Context, outdated uint64, cidr netip.Prefix) (scan, error) {
	if err := d.scanning.Acquire(ctx, 1); err != nil {
		return scan{}, err
	}
	defer d.scanning.Release(1)
	if known := d.cached(cidr); known.number > outdated {
		return known, nil
	}
	fresh := scan{number: d.begun.Add(1), pods: map[netip.Addr]location{}}
	shards, err := d.store.DataShards(ctx)
	if err != nil {
		return scan{}, err
	}
	filter := projection.Pod.Filter().Remote
	filter.Containing = []byte(strings.TrimSuffix(cidr.Addr().String(), "0")) // "10.32.7." for a /24
	for _, shard := range shards {
		list, err := d.store.List(ctx, shard, consensus.ListOptions{Prefix: feed.Pods, Filter: filter}, consensus.Linearizable)
		if err != nil {
			return scan{}, fmt.Errorf("listing the pods of shard %d: %w", shard, err)
		}
		for _, kv := range list.KVs {
			if !bytes.Contains(kv.Value, filter.Containing) {
				continue
			}
			address, err := addressOf(kv.Value)
			if err != nil {
				return scan{}, fmt.Errorf("reading %s: %w", kv.Key, err)
			}
			if cidr.Contains(address) {
				fresh.pods[address] = location{shard, kv.Key}
			}
		}
	}
	d.scans.Add(cidr, fresh)
	return fresh, nil
}

// addressOf returns the zero address for a stored pod that has none, or has finished.
func addressOf(stored []byte) (address netip.Addr, err error) {
	object, err := feed.Decode(stored, 0)
	if err != nil {
		return address, err
	}
	if pod, ok := projection.Pod.Trim(object).(*corev1.Pod); ok && pod.Status.PodIP != "" {
		return netip.ParseAddr(pod.Status.PodIP)
	}
	return address, nil
}
