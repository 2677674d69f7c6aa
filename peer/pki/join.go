package pki

import (
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"shoal/internal/cidrs"
	"shoal/internal/rules/protocol"
)

const (
	// JoinService is the ALPN name of the join exchange on a peer's port. It
	// is the one service that asks for no client certificate.
	JoinService = "shoal/join"

	// MaxClockDifference is how far the clocks of joiner and cluster may be
	// apart: leases, certificates and revisions rely on roughly equal clocks.
	MaxClockDifference = 2 * time.Minute

	helloPath = "/hello"
	joinPath  = "/join"

	// joinLimit bounds both messages of the exchange, in bytes.
	joinLimit = 1 << 20
)

// Hello is the public information that a peer gives to unauthenticated callers.
type Hello struct {
	ClusterID string    `json:"clusterID"`
	PeerID    string    `json:"peerID"`
	Name      string    `json:"name"`
	Version   string    `json:"version"`
	Time      time.Time `json:"time"`
	// Level is read with [protocol.Of].
	Level protocol.Level `json:"level,omitempty"`
	// Links prove the current CA to a caller that trusts an earlier CA.
	Links []Link `json:"links,omitempty"`
	// For 0.7: without Guests, its joiner adds to the refusal of a wrong token that this peer knows no guest tokens.
	Guests bool `json:"guests,omitempty"`
}

// JoinRequest asks for membership. It is sent only to a server that has presented a certificate of the pinned cluster.
type JoinRequest struct {
	TokenID     string    `json:"tokenID"`
	TokenSecret string    `json:"tokenSecret"`
	Request     []byte    `json:"csr"` // PKCS #10, DER; only its key is used
	Name        string    `json:"name"`
	Version     string    `json:"version"`
	Zone        string    `json:"zone,omitempty"`
	WireGuard   string    `json:"wireGuard"` // public key, base64
	Time        time.Time `json:"time"`
	// Level is read with [protocol.Of].
	Level protocol.Level `json:"level,omitempty"`
	// Addresses under which the joiner can be reached; the first is the one
	// it advertises.
	Addresses []netip.Addr `json:"addresses"`
	// Port is the joiner's one TCP port and UDP gossip port.
	Port int `json:"port"`
	// For 0.7: its peers refuse a joiner without these. Keys is the newest format of the cluster's keys that the joiner can read. Domains and
	// Guests are always true.
	Keys    int  `json:"keys,omitempty"`
	Domains bool `json:"domains,omitempty"`
	Guests  bool `json:"guests,omitempty"`

	BehindNAT bool `json:"behindNAT,omitempty"`
	Witness   bool `json:"witness,omitempty"`
	// Uses are the joiner's networks, which must not collide with the cluster's CIDRs.
	Uses []cidrs.Use `json:"uses,omitempty"`
}

// JoinResponse admits the joiner. For a guest only Guest is set, and for a full peer only the other fields.
type JoinResponse struct {
	Cluster     *Cluster `json:"cluster"`     // with every shared secret
	Certificate []byte   `json:"certificate"` // the joiner's, DER
	// Members are gossip addresses, host:port, of peers believed alive.
	Members []string    `json:"members"`
	Guest   *GuestState `json:"guest,omitempty"`
}

// PeerRecord is the cluster's record of a peer.
type PeerRecord struct {
	PeerID    string
	Name      string
	Version   string
	Level     protocol.Level `json:",omitempty"` // read it with [protocol.Of]
	Zone      string
	WireGuard WireGuardKey // public
	Addresses []netip.Addr // the first is the advertised one
	Port      int
	Joined    time.Time
	Witness   bool `json:",omitempty"` // it only votes, and has no Node
	// For 0.7: it refuses guests while a stored record lacks SupportsGuests. Package records sets it at every write.
	SupportsGuests bool `json:",omitempty"`

	// The other fields are set for guests only.
	Guest     bool         `json:",omitempty"`
	BehindNAT bool         `json:",omitempty"`
	PodRange  netip.Prefix `json:",omitzero"`  // assigned with the record
	TokenID   string       `json:",omitempty"` // of the token that the guest joined with
	Changed   time.Time    `json:",omitzero"`  // last change of address or version
	KnewCA    int          `json:",omitempty"` // Cluster.NewestCA when it was demoted from a full peer
}

// Endpoint is the advertised address with the port.
func (r PeerRecord) Endpoint() netip.AddrPort {
	if len(r.Addresses) == 0 {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(r.Addresses[0], uint16(r.Port))
}

// Reason is the machine-readable cause of a refused join.
type Reason string

// The reasons a peer gives for refusing a joiner.
const (
	ReasonWrongToken   Reason = "WrongToken"
	ReasonExpiredToken Reason = "ExpiredToken"
	ReasonNameTaken    Reason = "NameTaken"
	ReasonClock        Reason = "ClockDifference"
	ReasonMalformed    Reason = "Malformed"
	ReasonTooMany      Reason = "TooManyAttempts"
	ReasonUnavailable  Reason = "Unavailable"
	ReasonTooOld       Reason = "TooOld"
	ReasonRemoved      Reason = "Removed"
	ReasonCollision    Reason = "CIDRCollision"
	ReasonUnknown      Reason = "Unknown"
)

// Refusal is the error with which a peer rejects a joiner. Message is for users, and Reason for code.
type Refusal struct {
	Reason  Reason `json:"reason"`
	Message string `json:"message"`
}

func (r *Refusal) Error() string { return r.Message }

func refusal(reason Reason, format string, arguments ...any) *Refusal {
	return &Refusal{Reason: reason, Message: fmt.Sprintf(format, arguments...)}
}

func (r *Refusal) status() int {
	switch r.Reason {
	case ReasonWrongToken, ReasonExpiredToken, ReasonRemoved, ReasonUnknown:
		return http.StatusForbidden
	case ReasonNameTaken, ReasonClock, ReasonTooOld:
		return http.StatusConflict
	case ReasonTooMany:
		return http.StatusTooManyRequests
	case ReasonUnavailable:
		return http.StatusServiceUnavailable
	default:
		return http.StatusBadRequest
	}
}

// CheckClock refuses clocks more than MaxClockDifference apart and names both.
func CheckClock(here, there time.Time) error {
	difference := here.Sub(there).Abs()
	if difference <= MaxClockDifference {
		return nil
	}
	return refusal(ReasonClock, "this host's clock says %s, the cluster's says %s, %s apart (at most %s is allowed): set this host's clock",
		stamp(here), stamp(there), difference.Round(time.Second), MaxClockDifference)
}
