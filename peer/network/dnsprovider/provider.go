// Package dnsprovider reads and writes the records of public DNS zones. DNS-01 and the setting dns-names share its credentials.
package dnsprovider

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/libdns/libdns"
	"github.com/miekg/dns"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/textfile"
)

// Secret has the credentials.
var Secret = types.NamespacedName{Namespace: metav1.NamespaceSystem, Name: "shoal-acme-dns"}

// Provider is a DNS service. Zones are fully qualified, and the names of records are relative to their zone.
type Provider interface {
	libdns.RecordAppender
	libdns.RecordDeleter
	// Lookup returns at least the A, AAAA, CNAME, NS and TXT records that a name has itself, and none of a wildcard that covers the name.
	// libdns.RecordGetter would list the whole zone, and does not say which records are proxied.
	Lookup(ctx context.Context, zone, name string) ([]Record, error)
	// SetTTL changes a record that Lookup returned, without removing it for a moment.
	SetTTL(ctx context.Context, zone string, record Record, ttl time.Duration) error
}

// Record is a record as the provider stores it.
type Record struct {
	libdns.RR
	// Proxied says that the provider publishes the addresses of its own proxy instead.
	Proxied bool

	id string
}

// RateLimitError says that the provider accepts no further request for a while.
type RateLimitError struct{ RetryAfter time.Duration }

func (e *RateLimitError) Error() string {
	return "the provider's rate limit is exceeded for " + e.RetryAfter.String()
}

// Account is a provider with the zones that the cluster may change.
type Account struct {
	Provider
	// Zones are fully qualified.
	Zones []string
}

// Words splits a value of a Secret, however the value was saved.
func Words(value []byte) []string {
	text, _ := textfile.Decode(value) // what is no text has none
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// Open reads the data of [Secret]. It sends no request.
func Open(data map[string][]byte) (Account, error) { return open(data, http.DefaultTransport) }

func open(data map[string][]byte, transport http.RoundTripper) (a Account, _ error) {
	value := func(key string) string { return strings.Join(Words(data[key]), "") }
	for _, zone := range Words(data["zones"]) {
		a.Zones = append(a.Zones, dns.CanonicalName(zone))
	}
	needed := []string{"zones"}
	switch name := strings.ToLower(value("provider")); name {
	case "cloudflare":
		a.Provider = newCloudflare(value("token"), transport)
		needed = append(needed, "token")
	case "rfc2136":
		server := value("server")
		if _, _, err := net.SplitHostPort(server); err != nil {
			server = net.JoinHostPort(strings.Trim(server, "[]"), "53")
		}
		algorithm := dns.CanonicalName(cmp.Or(value("algorithm"), dns.HmacSHA256))
		a.Provider = updater{server, dns.CanonicalName(value("key-name")), algorithm, value("key")}
		needed = append(needed, "server", "key-name", "key")
	default:
		return Account{}, fmt.Errorf("provider is %q, not cloudflare or rfc2136", name)
	}
	for _, key := range needed {
		if value(key) == "" {
			return Account{}, fmt.Errorf("the key %s is missing", key)
		}
	}
	return a, nil
}

// Locate returns the longest zone that contains a name, and the name relative to that zone.
func (a Account) Locate(name string) (zone, relative string, found bool) {
	name = dns.CanonicalName(name)
	for _, known := range a.Zones {
		if dns.IsSubDomain(known, name) && len(known) > len(zone) {
			zone = known
		}
	}
	return zone, libdns.RelativeName(name, zone), zone != ""
}
