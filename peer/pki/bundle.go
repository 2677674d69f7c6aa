package pki

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"time"
)

// bundle is the wire format of a Cluster. It holds every secret of the cluster, and is sent only over a mutually authenticated connection:
// in a join, the server is verified by the pinned CA and the joiner by its token.
type bundle struct {
	CA                string       `json:"ca"`
	CAKey             string       `json:"caKey"`
	ServiceAccountKey string       `json:"serviceAccountKey"`
	GossipKey         []byte       `json:"gossipKey"`
	EncryptionKey     []byte       `json:"encryptionKey"`
	ClusterCIDR       netip.Prefix `json:"clusterCIDR"`
	ServiceCIDR       netip.Prefix `json:"serviceCIDR"`
	CustomDomain      string       `json:"domain,omitempty"`
	// Replaced is set once a key rotation has begun.
	Replaced *replaced `json:"replaced,omitempty"`
}

// replaced is the state of key rotation, which cannot be derived from the active keys.
type replaced struct {
	ID         string        `json:"id"`
	Generation uint64        `json:"generation"`
	Founded    time.Time     `json:"founded"`
	Turns      map[Kind]Turn `json:"turns"`
	Links      []Link        `json:"links,omitempty"`
}

// MarshalJSON writes the cluster with all its secrets.
func (c *Cluster) MarshalJSON() ([]byte, error) {
	caKey, err := encodeKey(c.caKey)
	if err != nil {
		return nil, err
	}
	serviceAccountKey, err := encodeKey(c.ServiceAccountKey)
	if err != nil {
		return nil, err
	}
	b := bundle{
		CA: string(encodeCertificate(c.CA.Raw)), CAKey: string(caKey), ServiceAccountKey: string(serviceAccountKey),
		GossipKey: c.GossipKey, EncryptionKey: c.EncryptionKey,
		ClusterCIDR: c.ClusterCIDR, ServiceCIDR: c.ServiceCIDR, CustomDomain: c.CustomDomain,
	}
	if c.Generation > 0 {
		b.Replaced = &replaced{ID: c.ID, Generation: c.Generation, Founded: c.founded(), Turns: c.turns, Links: c.links}
	}
	return json.Marshal(b)
}

// UnmarshalJSON reads a cluster, and refuses one whose keys and certificates are inconsistent.
func (c *Cluster) UnmarshalJSON(text []byte) error {
	var b bundle
	if err := json.Unmarshal(text, &b); err != nil {
		return err
	}
	read, err := b.cluster()
	if err != nil {
		return err
	}
	*c = *read
	return nil
}

func (b bundle) cluster() (*Cluster, error) {
	ca, err := decodeCertificate([]byte(b.CA))
	if err != nil {
		return nil, fmt.Errorf("CA certificate: %w", err)
	}
	caKey, err := decodeKey([]byte(b.CAKey))
	if err != nil {
		return nil, fmt.Errorf("CA key: %w", err)
	}
	serviceAccountKey, err := decodeKey([]byte(b.ServiceAccountKey))
	if err != nil {
		return nil, fmt.Errorf("service-account key: %w", err)
	}
	cluster := &Cluster{
		ID: peerIDOf(ca.RawSubjectPublicKeyInfo), CA: ca, caKey: caKey, ServiceAccountKey: serviceAccountKey,
		GossipKey: b.GossipKey, EncryptionKey: b.EncryptionKey,
		ClusterCIDR: b.ClusterCIDR, ServiceCIDR: b.ServiceCIDR, CustomDomain: b.CustomDomain,
	}
	if r := b.Replaced; r != nil {
		cluster.ID, cluster.Generation, cluster.Founded, cluster.turns, cluster.links = r.ID, r.Generation, r.Founded, r.Turns, r.Links
		if err := cluster.parseOther(); err != nil {
			return nil, err
		}
	}
	return cluster, cluster.check()
}
