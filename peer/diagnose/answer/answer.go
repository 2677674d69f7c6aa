// Package answer has the responses of package diagnose that `peer why` and `peer diff --since` decode. It is separate because the client
// compiles for every operating system, and package diagnose only for Linux.
package answer

import (
	"slices"
)

// The API's group of answers, and where it is served.
const (
	Group = "console.shoal.io"
	Path  = "/apis/" + Group + "/v1/"
)

// Ref names an object.
type Ref struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

// Label names the object in a sentence: "Service shop/web".
func (r Ref) Label() string { return r.Kind + " " + r.String() }

// String is "namespace/name", or the name alone.
func (r Ref) String() string {
	if r.Namespace == "" {
		return r.Name
	}
	return r.Namespace + "/" + r.Name
}

// Severity is the state of an object. The web UI has an icon for each.
type Severity string

// The severities.
const (
	Well  Severity = "well"
	Done  Severity = "done"
	Waits Severity = "waits"
	Away  Severity = "away"
	Fails Severity = "fails"
)

// Weight is greater for what is worse.
func (s Severity) Weight() int { return slices.Index([]Severity{Well, Waits, Away, Fails}, s) + 1 }

// Line is a sentence with a sign.
type Line struct {
	Severity Severity `json:"sign"`
	Text     string   `json:"text"`
}
