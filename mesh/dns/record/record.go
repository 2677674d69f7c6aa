// Package record defines what all DNS records of a cluster have in common.
package record

import (
	"net/netip"

	"github.com/miekg/dns"
)

// TTL of every record, seconds.
const TTL = 5

// Name is a name that exists, with its records; without any it answers "no data" instead of "no such name".
type Name struct {
	Name    string // lower case, fully qualified
	Records []dns.RR
}

// ExtraOwner ends the name of an owner whose names do not make their parents exist. The extra name api.example.com of a Service must not turn
// example.com in the namespace's zone into "no data", at which musl stops going through its search domains.
const ExtraOwner = "#names"

// Header is how a record begins.
func Header(name string, rrtype uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: rrtype, Class: dns.ClassINET, Ttl: TTL}
}

// Server is where every node's pods find their DNS server.
var Server = netip.MustParseAddrPort("169.254.20.10:53")
