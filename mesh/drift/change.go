package drift

import (
	"maps"
	"slices"
)

// Table identifies an nftables table.
type Table struct {
	Name string
	IPv6 bool
}

// Change describes what another process may have changed in the kernel.
type Change struct {
	Tables map[Table]struct{}
	// Firewall means the chains and rules of tables that are not Shoal's.
	Firewall bool
	// Network means routes, links, addresses or sysctls.
	Network bool
	Mounts  bool
	// Unannounced means the settings that change without a kernel notification.
	Unannounced bool
	// All means that anything may have changed.
	All bool
	// By is the name of the process that made the change, if the kernel reports it.
	By string
}

// String names the table as the nft tool does.
func (t Table) String() string {
	if t.IPv6 {
		return "nftables table ip6 " + t.Name
	}
	return "nftables table ip " + t.Name
}

// Has reports whether the table is known to have changed.
func (c Change) Has(table Table) bool {
	_, changed := c.Tables[table]
	return changed
}

// Touches reports whether the table may have changed.
func (c Change) Touches(table Table) bool { return c.All || c.Has(table) }

func (c Change) empty() bool {
	return len(c.Tables) == 0 && !c.Firewall && !c.Network && !c.Mounts && !c.Unannounced && !c.All
}

// merge returns the union of two changes.
func (c Change) merge(other Change) Change {
	union := Change{
		Network: c.Network || other.Network, Mounts: c.Mounts || other.Mounts, Unannounced: c.Unannounced || other.Unannounced,
		Firewall: c.Firewall || other.Firewall, All: c.All || other.All, By: other.By,
	}
	if union.By == "" {
		union.By = c.By
	}
	if len(c.Tables)+len(other.Tables) > 0 {
		union.Tables = map[Table]struct{}{}
		maps.Copy(union.Tables, c.Tables)
		maps.Copy(union.Tables, other.Tables)
	}
	return union
}

// affects reports whether a change affects a part, and whether it affects the part's tables.
func (c Change) affects(p Part) (affected, tables bool) {
	for table := range c.Tables {
		tables = tables || slices.Contains(p.Tables, table.Name)
	}
	tables = tables || c.All && len(p.Tables) > 0
	announced := p.Network && (c.Network || c.All) || p.Mounts && (c.Mounts || c.All) || p.Firewall && (c.Firewall || c.All)
	return tables || announced || p.Unannounced && c.Unannounced, tables
}
