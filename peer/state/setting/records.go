package setting

import (
	"cmp"
	"time"

	"shoal/peer/backup/backupplan"
	"shoal/peer/network/dnsstate"
)

// The shared records.
var (
	Replication = storingDefaults("/shoal/settings", func(r *ReplicationConfig) {
		r.Voters = cmp.Or(r.Voters, 3)
		r.ReplaceAfter = cmp.Or(r.ReplaceAfter, time.Minute)
		r.GracePeriod = cmp.Or(r.GracePeriod, 2*time.Minute)
	})
	Backups = Record[backupplan.Settings]{
		Key: "/shoal/backup/settings",
		defaults: func(r *backupplan.Settings) {
			*r = r.WithDefaults()
			r.MaxPause = r.PauseLimit()
		},
		beforeChange: func(r *backupplan.Settings, now time.Time) { r.Changed = now },
	}
	ACME      = Record[ACMEConfig]{Key: "/shoal/certificates", defaults: func(r *ACMEConfig) { r.Directory = cmp.Or(r.Directory, letsEncrypt) }}
	Ingresses = Record[IngressConfig]{Key: "/shoal/ingresses"}
	Gateway   = Record[GatewayConfig]{Key: "/shoal/gateway"}
	Reloader  = Record[ReloaderConfig]{Key: "/shoal/reload"}
	History   = storingDefaults("/shoal/past", defaultRetention)
	Logs      = storingDefaults("/shoal/logs", defaultRetention)
	// These keys do not begin with /shoal/dns, which guests receive.
	DNSConfig = Record[dnsstate.Config]{Key: "/shoal/public-dns/config"}
	DNSStatus = Record[dnsstate.Status]{Key: "/shoal/public-dns/status"}
)

// storingDefaults returns a record whose first change also stores the defaults of the other fields.
func storingDefaults[R any](key string, defaults func(*R)) Record[R] {
	return Record[R]{Key: key, defaults: defaults, beforeChange: func(r *R, _ time.Time) { defaults(r) }}
}

// ReplicationConfig says how many failures the cluster tolerates, and how long it waits for a failed peer.
type ReplicationConfig struct {
	// Voters is the number of voting replicas per shard, given enough peers: 3 or 5.
	Voters int `json:"voters,omitempty"`
	// ReplaceAfter is how long a peer must be down before its replicas are rebuilt elsewhere.
	ReplaceAfter time.Duration `json:"replaceAfter,omitempty"`
	// GracePeriod is how long a peer's process may be down on a live host before its pods are replaced. It is negative if off.
	GracePeriod time.Duration `json:"awayLimit,omitempty"`
}

// ValidVoters reports whether a shard may have n voters. Five tolerate a second failure; an even number tolerates no more failures than the odd
// number below it.
func ValidVoters(n int) bool { return n == 3 || n == 5 }

const letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// ACMEConfig selects the CA that issues certificates for Ingresses and Gateways. Without an Email, no certificate is ordered.
type ACMEConfig struct {
	Email string `json:"email,omitempty"`
	// Directory is the URL of the CA's directory. The default is that of Let's Encrypt.
	Directory string `json:"directory,omitempty"`
	// CA is the PEM certificate to trust for the CA's own server. If it is empty, the host's trust store applies.
	CA string `json:"ca,omitempty"`
}

// IngressConfig lists the Ingress classes that the gateway has adopted from ingress-nginx or Traefik, and serves as that controller did.
type IngressConfig struct {
	Classes []string `json:"classes,omitempty"`
}

// GatewayConfig has the cluster-wide settings of the reverse proxy for Ingresses and Gateways.
type GatewayConfig struct {
	// TrustedProxies are the CIDRs whose forwarding headers count.
	TrustedProxies []string `json:"trustedProxies,omitempty"`
	// ProxyProtocol has the CIDRs of load balancers that send a PROXY header.
	ProxyProtocol []string `json:"proxyProtocol,omitempty"`
	// DefaultCertificate is NAMESPACE/NAME of a Secret, or empty.
	DefaultCertificate string `json:"defaultCertificate,omitempty"`
	// HSTS is the Strict-Transport-Security header of adopted Ingress classes: nil for the default, empty for none.
	HSTS *string `json:"hsts,omitempty"`
	// ExternalNames are the namespaces whose Ingresses may use Services of type ExternalName; "*" is all.
	ExternalNames []string `json:"externalNames,omitempty"`
}

// HSTSHeader is the header's value. The default is that of ingress-nginx.
func (s GatewayConfig) HSTSHeader() string {
	if s.HSTS == nil {
		return "max-age=31536000; includeSubDomains"
	}
	return *s.HSTS
}

// ReloaderConfig configures the controller that rolls pods when their ConfigMaps or Secrets change.
type ReloaderConfig struct {
	Off bool `json:"off,omitempty"`
	// Key is the secret for the digests of ConfigMaps and Secrets. It is created when the first workload needs it.
	Key string `json:"key,omitempty"`
}

// Retention bounds the history of each peer, or the log archive of each node. An Age of 0 is off.
type Retention struct {
	Age   time.Duration `json:"age"`
	Bytes int64         `json:"bytes"`
}

func defaultRetention(r *Retention) {
	if r.Bytes == 0 {
		*r = Retention{Age: 7 * 24 * time.Hour, Bytes: 1 << 30}
	}
}
