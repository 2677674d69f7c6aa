// Package dnsstate has the records of the meta shard about public DNS: the setting dns-names, and which names point at which nodes. Package
// dnsnames writes the [Status]; problems, plans and drains follow from the status without a lookup. The package is pure.
package dnsstate

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"shoal/internal/warning"
)

// Config is the setting dns-names. Names are lower case, without a final dot.
type Config struct {
	Names []string `json:"names,omitempty"`
	// Owner identifies this cluster in the zones. The cluster's ID would not do, because a restored cluster has the same one.
	Owner string `json:"owner,omitempty"`
	// Suspended are the names of the cluster that this one was restored from.
	Suspended []string `json:"suspended,omitempty"`
	// Changes counts how often the setting was set.
	Changes int `json:"changes,omitempty"`
}

// Restored is the setting in a restored cluster. That may be a drill, which must not take the visitors of the original.
func (c Config) Restored() Config { return Config{Suspended: slices.Concat(c.Names, c.Suspended)} }

// Status is what the leader of the meta shard last saw.
type Status struct {
	// Hosts are the addresses that are or were nodes'. Any other address is foreign.
	Hosts map[netip.Addr]Host `json:"hosts,omitempty"`
	// Names are the managed names, and the other names that point at Hosts.
	Names map[string]Name `json:"names,omitempty"`
	// Applied is Config.Changes at the last pass over the managed names.
	Applied int `json:"applied,omitempty"`
	// Suspended repeats that of the Config.
	Suspended []string `json:"suspended,omitempty"`
}

// Host is one address of a node.
type Host struct {
	Node string `json:"node"`
	// Left is when the node left the cluster or gave up the address.
	Left time.Time `json:"left,omitzero"`
	// Restored says that the address is known only from a backup.
	Restored bool `json:"restored,omitempty"`
	// Failed says that the address was withdrawn for a failure, and has not been healthy for long since.
	Failed bool `json:"failed,omitempty"`
	// CachedUntil is when resolvers will have forgotten that a managed name had the address.
	CachedUntil time.Time `json:"cachedUntil,omitzero"`
}

// Name is the state of one DNS name.
type Name struct {
	// Addresses are sorted, and leave out foreign ones.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// Managed says that dns-names lists the name. Only then are the other fields set.
	Managed bool `json:"managed,omitempty"`
	// TTL is the longest that the provider serves for the addresses.
	TTL time.Duration `json:"ttl,omitempty"`
	// Problem says why the records are not as they should be.
	Problem string `json:"problem,omitempty"`
}

// Restored is the status in a restored cluster. The former addresses are kept, so that a takeover may delete their records.
func (s Status) Restored() Status {
	hosts := map[netip.Addr]Host{}
	for address, host := range s.Hosts {
		hosts[address] = Host{Node: host.Node, Restored: true}
	}
	return Status{Hosts: hosts}
}

// Addresses returns the keys of Hosts, sorted.
func (s Status) Addresses() []netip.Addr {
	return slices.SortedFunc(maps.Keys(s.Hosts), netip.Addr.Compare)
}

// NamesAt returns the names that point at an address, sorted. working are the managed ones without a problem.
func (s Status) NamesAt(address netip.Addr) (working, others []string) {
	for _, name := range slices.Sorted(maps.Keys(s.Names)) {
		switch state := s.Names[name]; {
		case !slices.Contains(state.Addresses, address):
		case state.Managed && state.Problem == "":
			working = append(working, name)
		default:
			others = append(others, name)
		}
	}
	return working, others
}

// reaction is the time from a node's withdrawal until the provider's name servers have dropped its records.
const reaction = 5 * time.Second

// Drain returns for how long visitors of managed names may still come if a node is withdrawn now.
func (s Status) Drain(node string, now time.Time) (longest time.Duration) {
	for address, host := range s.Hosts {
		if host.Node != node {
			continue
		}
		longest = max(longest, host.CachedUntil.Sub(now))
		for _, name := range s.Names {
			if name.Managed && slices.Contains(name.Addresses, address) {
				longest = max(longest, reaction+name.TTL)
			}
		}
	}
	return longest
}

// Warnings names the records that will keep pointing at a node while its host reboots or, with leaves, for good.
func (s Status) Warnings(node string, leaves bool) (warnings []string) {
	for _, address := range s.Addresses() {
		if host := s.Hosts[address]; host.Node != node || !host.Left.IsZero() {
			continue // in a drill, a former address is the original cluster's
		}
		_, names := s.NamesAt(address)
		if len(names) == 0 {
			continue
		}
		effect := "some visitors fail while the host is down; see `peer help rented-servers dns`"
		if leaves {
			effect = "remove the address from the " + Type(address) + " records, or visitors fail, or reach the address's next owner"
		}
		warnings = append(warnings, warning.Unavailable.Textf("DNS points %s at %s (%s): %s", List(names), node, address, effect))
	}
	return warnings
}

// Type is the type of an address's record.
func Type(address netip.Addr) string {
	if address.Is4() {
		return "A"
	}
	return "AAAA"
}

// List abbreviates names for a message.
func List(names []string) string {
	const shown = 5
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

// Covers reports whether a name, which may be a wildcard, stands for a hostname.
func Covers(name, hostname string) bool {
	return name == hostname || strings.HasPrefix(name, "*.") && strings.HasSuffix(hostname, name[1:])
}
