package vip

import (
	"context"
	"errors"
	"slices"

	"shoal/mesh/drift"
)

// The names of the nftables tables. Each exists once per IP family.
const (
	tableName  = "shoal-services"
	hostsTable = "shoal-hosts"
)

// Tables are the names of the tables that Restore repairs.
var Tables = []string{tableName, hostsTable}

// Restore repairs what other processes have deleted or changed, and describes it. Before the first Sync it does nothing.
func (p *Proxy) Restore(ctx context.Context, change drift.Change) ([]string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var (
		missing []string
		failed  []error
	)
	if !p.synced {
		return nil, nil
	}
	for _, f := range p.families {
		more, err := f.restore(ctx, change)
		missing, failed = append(missing, more...), append(failed, err)
	}
	return missing, errors.Join(failed...)
}

func (f *familyProxy) restore(ctx context.Context, change drift.Change) ([]string, error) {
	missing, err := f.ruleset.Check(ctx, f.node, change.All)
	failed := []error{err}
	isDamaged := func(name string) bool {
		table := drift.Table{Name: name, IPv6: f.node.PodCIDR.Addr().Is6()}
		if text := table.String(); change.Has(table) && !slices.Contains(missing, text) {
			missing = append(missing, text)
		}
		return slices.Contains(missing, table.String())
	}
	if isDamaged(tableName) {
		f.installed = false
	}
	if !f.installed {
		failed = append(failed, f.flush(ctx))
	}
	if isDamaged(hostsTable) && f.hosts != nil {
		failed = append(failed, f.ruleset.SetHostSNAT(ctx, f.node.PodCIDR, f.hosts))
	}
	return missing, errors.Join(failed...)
}
