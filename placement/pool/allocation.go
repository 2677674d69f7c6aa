package pool

import (
	"cmp"
	"slices"
)

// Owner is a user of an address: a Service, a Gateway, or [Ingresses].
type Owner struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// Ingresses owns the address that all Ingresses have in common.
var Ingresses = Owner{Kind: "Setting", Name: "ingress-address"}

func (o Owner) String() string {
	if o == Ingresses {
		return "the setting " + o.Name
	}
	return o.Kind + " " + o.Namespace + "/" + o.Name
}

func (o Owner) compare(p Owner) int {
	return cmp.Or(cmp.Compare(o.Namespace, p.Namespace), cmp.Compare(o.Name, p.Name), cmp.Compare(o.Kind, p.Kind))
}

// Allocation says who has an address. The zero value is a free address.
type Allocation struct {
	Owner
	// Sharers are the further owners, in the order in which they came.
	Sharers []Owner `json:"sharers,omitempty"`
	// Checked is set in every allocation that Assign returns. released.go converts the others.
	Checked bool `json:"checked,omitempty"`
	// Ignored is the other address that the Owner's annotation requested when the allocation was converted. Clients may depend on the
	// allocated address by then, so only a different request moves the Owner.
	Ignored string `json:"ignored,omitempty"`
}

// Owners returns the Owner and the Sharers.
func (a Allocation) Owners() []Owner {
	if a.Owner == (Owner{}) {
		return nil
	}
	return append([]Owner{a.Owner}, a.Sharers...)
}

// Has reports whether owner is one of the Owners.
func (a Allocation) Has(owner Owner) bool {
	return a.Owner == owner || slices.Contains(a.Sharers, owner)
}

// Equal compares all fields.
func (a Allocation) Equal(b Allocation) bool {
	return a.Owner == b.Owner && slices.Equal(a.Sharers, b.Sharers) && a.Checked == b.Checked && a.Ignored == b.Ignored
}

// with adds an owner. Ingresses come first, so that no edit of a Service can displace them.
func (a Allocation) with(owner Owner) Allocation {
	if a.Owner == (Owner{}) || owner == Ingresses {
		return Allocation{Owner: owner, Sharers: a.Owners(), Checked: true}
	}
	a.Sharers = append(slices.Clone(a.Sharers), owner)
	return a
}

func (a Allocation) without(owner Owner) Allocation {
	switch {
	case owner != a.Owner:
		a.Sharers = slices.DeleteFunc(slices.Clone(a.Sharers), func(o Owner) bool { return o == owner })
		return a
	case len(a.Sharers) == 0:
		return Allocation{}
	}
	return Allocation{Owner: a.Sharers[0], Sharers: a.Sharers[1:], Checked: true}
}
