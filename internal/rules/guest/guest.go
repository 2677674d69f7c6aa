// Package guest says how a guest appears in the Kubernetes API, and which namespaces may run pods on guests. A guest is a peer that holds no
// cluster key and no replica.
package guest

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// Label has the value "true" on the Node of a guest. A full peer writes it, and no API client can change it.
	Label = "shoal.io/guest"
	// Group is the group of a guest's user, beside system:nodes.
	Group = "shoal:guests"
)

// Is reports whether a Node, which may be nil, is a guest's.
func Is(node *corev1.Node) bool { return node != nil && node.Labels[Label] == "true" }

// Values of the setting guest-namespaces.
const (
	DefaultNamespaces = "shoal.io/guests=true"
	AllNamespaces     = "*"
	NoNamespaces      = "off"
)

// Namespaces selects the namespaces whose pods may run on guests. The zero value is the default.
type Namespaces struct {
	text     string
	selector labels.Selector
}

var defaultSelector = labels.SelectorFromSet(labels.Set{"shoal.io/guests": "true"})

// ParseNamespaces parses a label selector, AllNamespaces or NoNamespaces. The empty selector selects all, as in Kubernetes. With an error, the
// result selects none.
func ParseNamespaces(text string) (Namespaces, error) {
	none := Namespaces{NoNamespaces, labels.Nothing()}
	switch text = strings.TrimSpace(text); text {
	case "", AllNamespaces:
		return Namespaces{AllNamespaces, labels.Everything()}, nil
	case NoNamespaces:
		return none, nil
	}
	selector, err := labels.Parse(text)
	if err != nil {
		return none, fmt.Errorf("%q is not a label selector such as %s, %s or %s: %w", text, DefaultNamespaces, AllNamespaces, NoNamespaces, err)
	}
	return Namespaces{selector.String(), selector}, nil
}

// String returns the value of the setting.
func (n Namespaces) String() string {
	if n.selector == nil {
		return DefaultNamespaces
	}
	return n.text
}

// Selects reports whether a namespace with these labels has opted in.
func (n Namespaces) Selects(namespace map[string]string) bool {
	if n.selector == nil {
		return defaultSelector.Matches(labels.Set(namespace))
	}
	return n.selector.Matches(labels.Set(namespace))
}

// Refusal is the reason why the pods of a namespace may not run on guests.
func (n Namespaces) Refusal(namespace string) error {
	if n.text == NoNamespaces {
		return fmt.Errorf("the pods of namespace %s may not run on guests: the setting guest-namespaces is off", namespace)
	}
	return fmt.Errorf("the pods of namespace %s may not run on guests: its labels do not match %s (the setting guest-namespaces)", namespace, n)
}
