package pki

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Kind identifies one of the keys that all full peers share. Each can be rotated while the cluster runs.
type Kind string

// The kinds of keys.
const (
	KeyCA         Kind = "ca"
	KeyGossip     Kind = "gossip"
	KeyEncryption Kind = "encryption"
	KeyTokens     Kind = "tokens" // of service accounts
)

// Kinds lists every Kind.
var Kinds = []Kind{KeyCA, KeyGossip, KeyEncryption, KeyTokens}

// Phase is a stage of a key rotation. A phase begins only when all live peers hold the keys of the previous phase.
type Phase string

// The phases, in their order.
const (
	Settled  Phase = ""         // there is one key
	Accepted Phase = "accepted" // the new key is accepted; the old one is still used
	Used     Phase = "used"     // the new key is used; stored data that depends on the old key is rewritten
	Kept     Phase = "kept"     // certificates, tokens and ciphertexts of the old key are still accepted
	Leaving  Phase = "leaving"  // CA only: peers present certificates of the new CA, and still accept both CAs
)

var phases = []Phase{Settled, Accepted, Used, Kept, Leaving}

const (
	// notice is the minimum duration of a phase, for consumers that do not acknowledge new keys: aggregated API servers, and pods that read
	// the CA from a volume.
	notice = 5 * time.Second
	// rereadLife is how long a pod may keep using a token after its file has changed. Kubernetes clients reread the file once a minute, or
	// after an authentication failure.
	rereadLife = 2 * time.Minute
	// historyLife is an upper bound, with a margin, on how long superseded versions of objects can be read.
	historyLife = 15 * time.Minute
)

// keep is how long the phase Kept lasts: the lifetime of users' certificates, of tokens, and of old versions of Secrets.
var keep = map[Kind]time.Duration{KeyCA: AdminCertificateLife, KeyTokens: AdminCertificateLife, KeyEncryption: historyLife}

// Turn is the rotation state of one kind of key.
type Turn struct {
	Number int       `json:"number"` // of the active key; the initial key is 1
	Made   time.Time `json:"made"`
	Phase  Phase     `json:"phase,omitempty"`
	Since  time.Time `json:"since,omitzero"` // when the phase began
	// Hurry retires the old key as soon as no peer needs it, without waiting for its certificates or tokens to expire.
	Hurry bool `json:"hurry,omitempty"`
	// Condemned is the number of the newest compromised key. That key and all earlier ones must be rotated out.
	Condemned int `json:"condemned,omitempty"`
	// Other is the second key while there are two: the new one while the phase is Accepted, the old one afterwards.
	Other *Key `json:"other,omitempty"`
}

// Key is the inactive key during a rotation.
type Key struct {
	Number int       `json:"number"`
	Made   time.Time `json:"made"`
	Secret []byte    `json:"secret,omitempty"` // PKCS #8, or the key itself; empty if only the public half is left
	Public []byte    `json:"public,omitempty"` // DER: the CA's certificate, or the public key for service account tokens
}

// Turn returns the rotation state of a kind of key.
func (c *Cluster) Turn(kind Kind) Turn {
	if turn, ok := c.turns[kind]; ok {
		return turn
	}
	return Turn{Number: 1, Made: c.founded()}
}

// Turning reports whether any key is being rotated, or is compromised and must be rotated.
func (c *Cluster) Turning() bool {
	return slices.ContainsFunc(Kinds, func(kind Kind) bool { return c.Turn(kind).turning() })
}

func (t Turn) turning() bool { return t.Phase != Settled || t.Number <= t.Condemned }

// Due returns the earliest time at which the next phase may begin.
func (c *Cluster) Due(kind Kind) time.Time {
	turn := c.Turn(kind)
	switch turn.Phase {
	case Settled, Used:
		return turn.Since
	case Kept:
		switch {
		case turn.Hurry && kind == KeyTokens && turn.Other.Number > turn.Condemned:
			return turn.Since.Add(rereadLife)
		case turn.Hurry && kind == KeyTokens:
			return turn.Since.Add(notice)
		case turn.Hurry:
			return turn.Since
		}
		due := turn.Since.Add(keep[kind])
		if kind == KeyCA && c.otherCA.NotAfter.Add(-PeerCertificateLife).Before(due) {
			return c.otherCA.NotAfter.Add(-PeerCertificateLife) // no certificate outlives its CA, so move on before the old CA expires
		}
		return due
	default:
		return turn.Since.Add(notice)
	}
}

// ErrTurning means that a rotation of that kind of key is already in progress.
var ErrTurning = errors.New("is already being rotated")

// Begin starts a rotation: it returns a copy of c that also accepts a newly generated key of the given kind.
func (c *Cluster) Begin(kind Kind, now time.Time) (*Cluster, error) {
	turn := c.Turn(kind)
	if turn.Phase != Settled {
		return nil, fmt.Errorf("the key %q %w", kind, ErrTurning)
	}
	fresh, err := newSharedKey(kind, now)
	if err != nil {
		return nil, err
	}
	fresh.Number, fresh.Made = turn.Number+1, now.UTC().Truncate(time.Second)
	next := c.changed()
	if kind == KeyCA {
		if turn.Number <= turn.Condemned {
			next.links = nil // an attacker with the old key could sign a link to any CA
		} else if next.links, err = c.linked(fresh.Public); err != nil {
			return nil, err
		}
	}
	turn.Phase, turn.Since, turn.Other = Accepted, now.UTC(), fresh
	turn.Hurry = turn.Number <= turn.Condemned
	next.turns[kind] = turn
	return next, next.parseOther()
}

// Hurry returns a copy of c in which the old key of a kind is retired as soon as no peer needs it.
func (c *Cluster) Hurry(kind Kind) *Cluster {
	next, turn := c.changed(), c.Turn(kind)
	turn.Hurry = true
	next.turns[kind] = turn
	return next
}

// Condemn returns a copy of c in which all existing keys are marked as compromised. Next then rotates each of them as with Hurry.
func (c *Cluster) Condemn() *Cluster {
	next := c.changed()
	for _, kind := range Kinds {
		turn := c.Turn(kind)
		turn.Hurry, turn.Condemned = true, turn.Number
		if turn.Other != nil {
			turn.Condemned = max(turn.Condemned, turn.Other.Number)
		}
		next.turns[kind] = turn
	}
	next.links = nil
	return next
}

// Next returns a copy of c in the next phase for a kind of key, or nil if no step is due. The caller must have ensured that all peers hold
// c's keys and, in the phase Used, that the data that depends on the old key has been rewritten.
func (c *Cluster) Next(kind Kind, now time.Time) (*Cluster, error) {
	turn := c.Turn(kind)
	if !turn.turning() || now.Before(c.Due(kind)) {
		return nil, nil
	}
	if turn.Phase == Settled {
		return c.Begin(kind, now)
	}
	next := c.changed()
	switch phase := turn.Phase; {
	case phase == Accepted:
		old, err := c.key(kind)
		if err != nil {
			return nil, err
		}
		if err := next.use(kind, *turn.Other); err != nil {
			return nil, err
		}
		old.Number, old.Made = turn.Number, turn.Made
		turn.Number, turn.Made, turn.Other, turn.Phase = turn.Other.Number, turn.Other.Made, old, Used
	case phase == Used:
		turn.Phase = Kept
		if kind == KeyTokens {
			public := *turn.Other
			public.Secret = nil
			turn.Other = &public
		}
	case phase == Kept && kind == KeyCA:
		turn.Phase = Leaving
	default:
		turn.Phase, turn.Other, turn.Hurry = Settled, nil, false
	}
	turn.Since = now.UTC()
	next.turns[kind] = turn
	return next, next.parseOther()
}

// changed returns a copy of c with the next Generation.
func (c *Cluster) changed() *Cluster {
	next := *c
	next.Generation++
	next.Founded = c.founded()
	next.turns = map[Kind]Turn{}
	maps.Copy(next.turns, c.turns)
	return &next
}

// Condemned reports whether a compromised key is still accepted.
func (c *Cluster) Condemned() bool {
	return slices.ContainsFunc(Kinds, func(kind Kind) bool {
		turn := c.Turn(kind)
		return turn.Number <= turn.Condemned || turn.Other != nil && turn.Other.Number <= turn.Condemned
	})
}
