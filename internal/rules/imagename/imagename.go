// Package imagename defines the names of images in the cluster's own registry, and the HTTP names that its clients and its server share.
package imagename

import (
	_ "crypto/sha256" // go-digest parses only the algorithms that are linked
	"fmt"
	"strings"
	"time"

	"github.com/distribution/reference"
)

// Host is the registry's name in pods. Nodes resolve it without DNS; .internal is reserved for private use.
const Host = "shoal.internal"

// Headers of the response to GET /v2/.
const (
	// PlatformsHeader lists the platforms of the nodes, separated by commas: linux/amd64,linux/arm64.
	PlatformsHeader = "Shoal-Platforms"
	// PublicHostHeader is the hostname under which the registry has a publicly trusted certificate, if there is one.
	PublicHostHeader = "Shoal-Registry-Host"
)

// LoginPath is where a POST exchanges a client certificate for a Login. No repository name can begin with an underscore.
const LoginPath = "/v2/_shoal/login"

// Login is the response to a POST to LoginPath.
type Login struct {
	User    string    `json:"user"`
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
}

// Name is a reference to an image in the cluster's registry.
type Name struct {
	Namespace string
	App       string // the repository within the namespace; may contain slashes
	Tag       string // empty if the reference has only a digest
	Digest    string // empty if the reference has only a tag
}

// Repository returns NAMESPACE/APP, the name in the distribution API.
func (n Name) Repository() string { return n.Namespace + "/" + n.App }

// String returns the reference as a pod writes it.
func (n Name) String() string {
	text := Host + "/" + n.Repository()
	if n.Tag != "" {
		text += ":" + n.Tag
	}
	if n.Digest != "" {
		text += "@" + n.Digest
	}
	return text
}

// IsLocal reports whether ref begins with Host.
func IsLocal(ref string) bool { return strings.HasPrefix(ref, Host+"/") }

// Parse splits HOST/NAMESPACE/APP[:TAG][@DIGEST], whatever the host is. Without tag and digest the tag is "latest".
func Parse(ref string) (Name, error) {
	_, rest, _ := strings.Cut(ref, "/")
	named, err := reference.ParseNamed(Host + "/" + rest)
	if err != nil {
		return Name{}, fmt.Errorf("invalid image name %q: %w", ref, err)
	}
	var name Name
	if name.Namespace, name.App, err = SplitRepository(reference.Path(named)); err != nil {
		return Name{}, err
	}
	if digested, ok := named.(reference.Digested); ok {
		name.Digest = digested.Digest().String()
	}
	if tagged, ok := named.(reference.Tagged); ok {
		name.Tag = tagged.Tag()
	} else if name.Digest == "" {
		name.Tag = "latest"
	}
	return name, nil
}

// SplitRepository splits NAMESPACE/APP.
func SplitRepository(repository string) (namespace, app string, err error) {
	namespace, app, found := strings.Cut(repository, "/")
	if !found || namespace == "" || app == "" {
		return "", "", fmt.Errorf("repository %q has no namespace: write NAMESPACE/APP, such as default/%s", repository, namespace)
	}
	return namespace, app, nil
}
