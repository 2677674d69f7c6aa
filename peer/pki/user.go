package pki

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
)

// Endpoint is where one peer serves the API.
type Endpoint struct {
	Name    string // the peer's name; the context's name in the kubeconfig
	Address string // host:port
}

// adminUser is the user of kubeconfigs that are for no particular user.
const adminUser = "kubernetes-admin"

// User is the subject of a kubeconfig's client certificate.
type User struct {
	Name   string
	Groups []string
	Life   time.Duration // of the client certificate
}

const (
	// UserCertificateLife is the default lifetime of a user's certificate.
	UserCertificateLife = 8 * time.Hour

	leastCertificateLife = time.Minute

	mastersGroup = "system:masters"
	systemPrefix = "system:"

	// longestName is RFC 5280's upper bound for a common name and for an organisation.
	longestName = 64
)

// Administrator returns the user with all permissions.
func Administrator() User {
	return User{Name: adminUser, Groups: []string{mastersGroup}, Life: AdminCertificateLife}
}

// Check refuses a user for whom no certificate may be signed: the name of a cluster component, a group that only the API server assigns, or
// a lifetime under a minute or so long that the certificate would be forgotten while still valid.
func (u User) Check() error {
	if err := checkName(u.Name); err != nil {
		return fmt.Errorf("user name %q: %w", u.Name, err)
	}
	if strings.HasPrefix(u.Name, systemPrefix) {
		return fmt.Errorf("user name %q: names that begin with %s are reserved for cluster components", u.Name, systemPrefix)
	}
	for _, group := range u.Groups {
		if err := checkName(group); err != nil {
			return fmt.Errorf("group %q: %w", group, err)
		}
		if strings.HasPrefix(group, systemPrefix) && group != mastersGroup {
			return fmt.Errorf("group %q: of the groups that begin with %s, people can only be in %s", group, systemPrefix, mastersGroup)
		}
	}
	if u.Life < leastCertificateLife || u.Life > AdminCertificateLife {
		return fmt.Errorf("a certificate cannot be valid for %s: at least %s, at most a year (%s)", u.Life, leastCertificateLife, AdminCertificateLife)
	}
	return nil
}

func checkName(name string) error {
	switch {
	case name == "":
		return errors.New("it is empty")
	case len(name) > longestName:
		return fmt.Errorf("it has %d bytes, certificates name at most %d", len(name), longestName)
	case strings.TrimSpace(name) != name:
		return errors.New("it begins or ends with a space")
	case strings.ContainsFunc(name, unicode.IsControl) || strings.ContainsRune(name, unicode.ReplacementChar):
		return errors.New("it has characters that cannot be printed")
	}
	return nil
}
