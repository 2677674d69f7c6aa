package drift

import (
	"maps"
	"slices"
)

// Table is one of nftables.
type Table struct {
	Name string
	IPv6 bool
}

// Change says what another program may have changed in the kernel.
type Change struct {
	Tables map[Table]struct{}
	// Firewall means the chains and rules of tables that are not Shoal's.
	Firewall bool
	// Network means routes, links, addresses or settings.
	Network bool
	Mounts  bool
	// Unannounced means what changes without a word from the kernel.
	Unannounced bool
	// All says that it is not known what it was.
	All bool
	// By is the program that did it, where the kernel tells.
	By string
}

// String is how the tool nft names it.
func (t Table) String() string {
	if t.IPv6 {
		return "nftables table ip6 " + t.Name
	}
	return "nftables table ip " + t.Name
}

// Has reports whether it is known that a table was changed, Touches whether it may have been.
func (c Change) Has(table Table) bool {
	_, changed := c.Tables[table]
	return changed
}

// Touches is documented with Has.
func (c Change) Touches(table Table) bool { return c.All || c.Has(table) }

func (c Change) empty() bool {
	return len(c.Tables) == 0 && !c.Firewall && !c.Network && !c.Mounts && !c.Unannounced && !c.All
}

// and is both.
func (c Change) and(other Change) Change {
	both := Change{
		Network: c.Network || other.Network, Mounts: c.Mounts || other.Mounts, Unannounced: c.Unannounced || other.Unannounced,
		Firewall: c.Firewall || other.Firewall, All: c.All || other.All, By: other.By,
	}
	if both.By == "" {
		both.By = c.By
	}
	if len(c.Tables)+len(other.Tables) > 0 {
		both.Tables = map[Table]struct{}{}
		maps.Copy(both.Tables, c.Tables)
		maps.Copy(both.Tables, other.Tables)
	}
	return both
}

// of reports whether a change concerns a part, and whether by its tables.
func (c Change) of(p Part) (concerned, tables bool) {
	for table := range c.Tables {
		tables = tables || slices.Contains(p.Tables, table.Name)
	}
	tables = tables || c.All && len(p.Tables) > 0
	announced := p.Network && (c.Network || c.All) || p.Mounts && (c.Mounts || c.All) || p.Firewall && (c.Firewall || c.All)
	return tables || announced || p.Unannounced && c.Unannounced, tables
}
