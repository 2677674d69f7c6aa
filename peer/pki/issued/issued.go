// Package issued is the record of the client certificates that were issued to users. It serves only `peer access list`: a certificate is
// valid without a record. The package is pure.
package issued

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"sigs.k8s.io/yaml"
)

// A cluster stores its List in this ConfigMap in kube-system, under this key.
const (
	Name = "issued-certificates"
	Key  = "certificates.yaml"
)

// Certificate describes a client certificate.
type Certificate struct {
	User    string    `json:"user"`
	Groups  []string  `json:"groups,omitempty"`
	Signed  time.Time `json:"signed"`
	Expires time.Time `json:"expires"`
}

// List has the certificates in the order in which they were recorded.
type List []Certificate

// Parse parses the output of Text. It ignores unknown fields, which a later version may add.
func Parse(text string) (List, error) {
	var list List
	if err := yaml.Unmarshal([]byte(text), &list); err != nil {
		return nil, fmt.Errorf("not a list of certificates: %w", err)
	}
	if slices.ContainsFunc(list, func(c Certificate) bool { return c.User == "" || c.Signed.IsZero() || c.Expires.IsZero() }) {
		return nil, errors.New("each certificate needs the fields user, signed and expires")
	}
	return list, nil
}

// Text returns YAML.
func (l List) Text() (string, error) {
	text, err := yaml.Marshal(l)
	return string(text), err
}

// Add returns a copy of l with a new certificate. It drops the certificates that have expired, and those that the new one outlives, so that a
// script that issues a certificate every hour has one entry.
func (l List) Add(added Certificate) List {
	return append(slices.DeleteFunc(slices.Clone(l), func(c Certificate) bool {
		same := c.User == added.User && slices.Equal(c.Groups, added.Groups)
		return c.Expires.Before(added.Signed) || same && !c.Signed.After(added.Signed) && !c.Expires.After(added.Expires)
	}), added)
}
