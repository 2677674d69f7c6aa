package records

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/state/setting"
)

// hostKeys lies below the gateway's record, so that setting.Gateway.Follow also reports changes of HostSeniority.
var hostKeys = setting.Gateway.Key + "/hosts/"

// HostSeniority reads from this peer's replica in which order namespaces claimed hostnames: by hostname and namespace, a sequence number.
func (r *Records) HostSeniority(ctx context.Context) (map[string]map[string]int64, error) {
	list, err := r.list(ctx, hostKeys, consensus.Local)
	if err != nil {
		return nil, err
	}
	all := make(map[string]map[string]int64, len(list))
	for host, value := range list {
		var namespaces map[string]int64
		if err := json.Unmarshal(value, &namespaces); err != nil {
			return nil, fmt.Errorf("record %s%s: %w", hostKeys, host, err)
		}
		all[host] = namespaces
	}
	return all, nil
}

// ChangeHostSeniority writes the hostnames that differ between from and to.
func (r *Records) ChangeHostSeniority(ctx context.Context, from, to map[string]map[string]int64) error {
	var ops []store.Op
	for host := range from {
		if to[host] == nil {
			ops = append(ops, store.Op{Key: hostKeys + host, Delete: true})
		}
	}
	for host, namespaces := range to {
		if maps.Equal(from[host], namespaces) {
			continue
		}
		value, err := json.Marshal(namespaces)
		if err != nil {
			return err
		}
		ops = append(ops, store.Op{Key: hostKeys + host, Value: value})
	}
	for batch := range slices.Chunk(ops, 500) {
		if err := r.write(ctx, batch...); err != nil {
			return err
		}
	}
	return nil
}
