// Package preview has the names and limits of preview environments on which the client, the release API and admission must agree. It is pure.
package preview

import (
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/util/validation"
)

// The marks on a preview's namespace. They select the admission rules. Only the record in the meta shard makes a namespace expire.
const (
	// ParentLabel names the namespace of the project that the preview belongs to.
	ParentLabel = "shoal.io/preview-of"
	// DomainAnnotation is the setting preview-domain, and ExpiresAnnotation the expiry in RFC 3339, as of the last renewal.
	DomainAnnotation  = "shoal.io/preview-domain"
	ExpiresAnnotation = "shoal.io/preview-expires"
)

const (
	// Stage is the reserved name of the stage whose files and variables all previews of a project use.
	Stage = "preview"
	// Role is the ClusterRole that may create, renew and delete the previews of the namespace in which it is bound.
	Role = "shoal:previewer"
	// PriorityClass has a negative priority, so that every other pod may preempt a preview.
	PriorityClass = "shoal-preview"
	// StorageClass is the only class of a preview's claims.
	StorageClass = "local"
	// MaxPerParent is how many previews a project may have.
	MaxPerParent = 10
)

// The time to live of a preview.
const (
	MinTTL     = time.Minute
	DefaultTTL = 3 * 24 * time.Hour
	MaxTTL     = 30 * 24 * time.Hour
)

const (
	maxName      = 255
	maxNamespace = 40
	hashLength   = 8
	// MaxPrefix is the length that a hostname's first label has left beside the longest namespace.
	MaxPrefix = validation.DNS1123LabelMaxLength - maxNamespace - 1
	// MaxDomain is the length that a hostname has left beside its first label.
	MaxDomain = validation.DNS1123SubdomainMaxLength - validation.DNS1123LabelMaxLength - 1
)

// CheckName accepts any printable text, such as the name of a branch.
func CheckName(name string) error {
	switch {
	case strings.TrimSpace(name) == "":
		return errors.New("the name of the preview is empty")
	case len(name) > maxName || !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return fmt.Errorf("the name of a preview has at most %d bytes, and no control characters", maxName)
	}
	return nil
}

// CheckTTL refuses a time to live outside the limits.
func CheckTTL(ttl time.Duration) error {
	if ttl < MinTTL || ttl > MaxTTL {
		return errors.New("a preview lives for 1m to 30d")
	}
	return nil
}

var (
	notInLabel = regexp.MustCompile(`[^a-z0-9]+`)
	hashed     = regexp.MustCompile(fmt.Sprintf(`-[a-z2-7]{%d}$`, hashLength))
)

// Namespace returns PARENT-NAME-HASH. The hash covers the unmodified names, so feature/a and feature-a differ.
func Namespace(parent, name string) string {
	sum := sha256.Sum256([]byte(parent + "\x00" + name))
	readable := strings.Trim(notInLabel.ReplaceAllString(strings.ToLower(parent+"-"+name), "-"), "-")
	readable = strings.TrimRight(readable[:min(len(readable), maxNamespace-hashLength-1)], "-")
	return readable + "-" + strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:hashLength])
}

// MayBeNamespace reports whether a name has the form that Namespace returns.
func MayBeNamespace(name string) bool { return len(name) <= maxNamespace && hashed.MatchString(name) }

// Host returns a hostname of the preview in a namespace. It is one label below the domain, so that a wildcard certificate covers it.
func Host(prefix, namespace, domain string) string { return prefix + "-" + namespace + "." + domain }

// OwnsHost reports whether the preview in a namespace may use a hostname. Without a domain it may use none.
func OwnsHost(host, namespace, domain string) bool {
	prefix, ends := strings.CutSuffix(host, Host("", namespace, domain))
	return ends && domain != "" && len(validation.IsDNS1123Label(prefix)) == 0
}

// SetDomain tells how to give previews their hostnames.
const SetDomain = "an administrator runs `peer set preview-domain DOMAIN`, with a wildcard DNS record for that domain"
