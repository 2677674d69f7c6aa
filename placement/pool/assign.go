package pool

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Claim is an owner's request for one address of an IP family. An owner can have one claim per family.
type Claim struct {
	Owner
	Family corev1.IPFamily
	// Wish is the requested address, or "" for any.
	Wish string
	// Annotated says that an annotation has the wish. An owner that has another address keeps that one until the wish is granted.
	Annotated bool
	// Since orders claims: the older one comes first.
	Since time.Time
	// Sharing is nil if the owner shares its address with nobody.
	Sharing *Sharing
}

// Claims returns an owner's claims: one per IP family, each with the wish of that family, if any.
func Claims(owner Owner, since time.Time, families []corev1.IPFamily, wishes ...string) []Claim {
	claims := make([]Claim, len(families))
	for i, family := range families {
		claims[i] = Claim{Owner: owner, Family: family, Since: since}
	}
	for _, wish := range wishes {
		if address, err := netip.ParseAddr(wish); err == nil {
			wish = address.String() // canonical form: IPv6 has many spellings
			for i := range claims {
				if claims[i].Wish == "" && FamilyOf(address) == claims[i].Family {
					claims[i].Wish, wish = wish, ""
				}
			}
		}
		if len(claims) > 0 && claims[0].Wish == "" {
			claims[0].Wish = wish // cannot be granted, and the refusal will say why
		}
	}
	return claims
}

// FamilyOf returns the IP family of an address.
func FamilyOf(address netip.Addr) corev1.IPFamily {
	if address.Is6() {
		return corev1.IPv6Protocol
	}
	return corev1.IPv4Protocol
}

// State is the input of Assign.
type State struct {
	Pool Pool
	// Hosts maps the nodes' addresses to their names. These addresses are never assigned.
	Hosts map[netip.Addr]string
	Taken map[netip.Addr]Allocation
	Claim []Claim
	Now   time.Time
}

// holdBack is how long a new claim without a wish waits, so that it does not take the address that a later object of the same manifest requests.
const holdBack = 3 * time.Second

// Plan lists the records to write. No address is in both Give and LetGo.
type Plan struct {
	// Give has the allocations that are new or changed, and lose no owner.
	Give map[netip.Addr]Allocation
	// LetGo has what remains of the allocations that lose an owner. The next plan can assign their addresses.
	LetGo map[netip.Addr]Allocation
	// Refused says why an owner gets no address, and Kept why an owner has another address than the one that it requests.
	Refused, Kept map[Owner]string
	// HeldBack is set if a claim is served only at a later State.Now.
	HeldBack bool
}

// refuse records why an owner gets no address. There can be one reason per IP family.
func (p *Plan) refuse(owner Owner, reason string) {
	if before := p.Refused[owner]; before != "" {
		reason = before + "; " + reason
	}
	p.Refused[owner] = reason
}

// Assign gives every claim one address while addresses last. An owner keeps its address as long as that is still valid for its claim. A claim
// without a wish gets no address that another claim wishes for, unless their sharing keys agree.
func Assign(s State) Plan {
	plan := Plan{Give: map[netip.Addr]Allocation{}, LetGo: map[netip.Addr]Allocation{}, Refused: map[Owner]string{}, Kept: map[Owner]string{}}
	four, six := s.of(corev1.IPv4Protocol), s.of(corev1.IPv6Protocol)
	four.assign(&plan, six)
	six.assign(&plan, four)
	return plan
}

// of returns the part of the state for one IP family.
func (s State) of(family corev1.IPFamily) State {
	one := State{Hosts: s.Hosts, Taken: map[netip.Addr]Allocation{}, Now: s.Now}
	for _, r := range s.Pool {
		if FamilyOf(r.First) == family {
			one.Pool = append(one.Pool, r)
		}
	}
	for address, allocation := range s.Taken {
		if FamilyOf(address) == family {
			one.Taken[address] = allocation
		}
	}
	for _, claim := range s.Claim {
		if claim.Family == family {
			one.Claim = append(one.Claim, claim)
		}
	}
	return one
}

// assigner plans for one IP family.
type assigner struct {
	State
	plan   *Plan
	claims map[Owner]Claim
	wished map[string]bool
	// kept has the address of each owner that keeps one, and allocations the owners that keep or get each address.
	kept        map[Owner]netip.Addr
	allocations map[netip.Addr]Allocation
	// next is where the search for a free address goes on.
	next netip.Addr
}

// assign plans for one IP family. If the pool has no addresses of this family, owners that the other family serves are not refused.
func (s State) assign(plan *Plan, other State) {
	a := &assigner{
		State: s, plan: plan, claims: map[Owner]Claim{}, wished: map[string]bool{}, kept: map[Owner]netip.Addr{},
		allocations: map[netip.Addr]Allocation{}, next: s.Pool.first(),
	}
	for _, c := range s.Claim {
		a.claims[c.Owner] = c
		a.wished[c.Wish] = true
	}
	a.Taken = convertReleased(s.Taken, a.claims) // s.Taken stays as it is stored, so the plan writes what was converted
	for _, address := range slices.SortedFunc(maps.Keys(s.Taken), netip.Addr.Compare) {
		a.keep(address)
	}
	// Claims with a wish come first, because the others may share their addresses.
	slices.SortFunc(s.Claim, func(a, b Claim) int {
		return cmp.Or(-cmp.Compare(min(1, len(a.Wish)), min(1, len(b.Wish))), a.Since.Compare(b.Since), a.compare(b.Owner))
	})
	for _, claim := range s.Claim {
		has, keeps := a.kept[claim.Owner]
		switch {
		case keeps && (claim.Wish == "" || claim.Wish == has.String()):
		case keeps:
			a.move(claim, has)
		case claim.Wish != "":
			if reason := a.grant(claim); reason != "" {
				plan.refuse(claim.Owner, reason)
			}
		case len(s.Pool) > 0:
			a.choose(claim)
		case len(other.Pool) == 0 || !slices.ContainsFunc(other.Claim, func(c Claim) bool { return c.Owner == claim.Owner }):
			plan.refuse(claim.Owner, fmt.Sprintf("the pool has no %s addresses", claim.Family))
		}
	}
	for address, allocation := range a.allocations {
		if a.losesOwner(address) {
			plan.LetGo[address] = allocation
		} else if !allocation.Equal(s.Taken[address]) {
			plan.Give[address] = allocation
		}
	}
}

// keep decides which owners of an address stay. Of two that can no longer share it, the one that came first stays.
func (a *assigner) keep(address netip.Addr) {
	allocation := a.Taken[address]
	var staying []Owner
	for _, owner := range a.Taken[address].Owners() {
		claim, wanted := a.claims[owner]
		_, hasOne := a.kept[owner]
		if !wanted || hasOne || a.leaves(claim, address) || a.refusal(address) != "" || a.conflict(claim, staying) != "" {
			allocation = allocation.without(owner)
			continue
		}
		a.kept[owner] = address
		staying = append(staying, owner)
	}
	if wish := a.claims[allocation.Owner].Wish; wish == address.String() || wish != allocation.Ignored {
		allocation.Ignored = ""
	}
	a.allocations[address] = allocation
}

// leaves reports whether a claim gives up an address for the one that it wishes for.
func (a *assigner) leaves(claim Claim, address netip.Addr) bool {
	if claim.Wish == "" || claim.Wish == address.String() {
		return false
	}
	wish, err := netip.ParseAddr(claim.Wish)
	return !claim.Annotated || err == nil && a.Taken[wish].Has(claim.Owner) && a.refusal(wish) == "" || a.swaps(address)
}

// maxSwap is the largest number of owners that can exchange their addresses in a ring.
const maxSwap = 16

// swaps reports whether an address is in a ring of sole owners that each wish for the next one's address. They would wait for each other.
func (a *assigner) swaps(address netip.Addr) bool {
	at := address
	for range maxSwap {
		allocation := a.Taken[at]
		claim := a.claims[allocation.Owner]
		wish, err := netip.ParseAddr(claim.Wish)
		if err != nil || len(allocation.Sharers) > 0 || allocation.Ignored == claim.Wish || a.refusal(wish) != "" {
			return false
		}
		if wish == address {
			return true
		}
		at = wish
	}
	return false
}

// move grants the wish of a claim that has another address. The next plan releases that address.
func (a *assigner) move(claim Claim, has netip.Addr) {
	var reason string
	if allocation := a.allocations[has]; allocation.Owner == claim.Owner && allocation.Ignored == claim.Wish {
		reason = "it got its address before Shoal read the annotation. To move it, set " + SpecField
	} else {
		reason = a.grant(claim)
	}
	if reason != "" {
		a.plan.Kept[claim.Owner] = fmt.Sprintf("The Service requests %s, but keeps %s: %s", claim.Wish, has, reason)
	}
}

// grant gives a claim its requested address, or returns why not.
func (a *assigner) grant(claim Claim) (refusal string) {
	address, err := netip.ParseAddr(claim.Wish)
	switch {
	case err != nil:
		return fmt.Sprintf("%q is no address", claim.Wish)
	case address.IsUnspecified():
		return fmt.Sprintf("%s requests an address by DHCP, which is not supported", address)
	case FamilyOf(address) != claim.Family:
		return fmt.Sprintf("%s is no %s address", address, claim.Family)
	}
	if reason := a.refusal(address); reason != "" {
		return reason
	}
	owners := a.allocations[address].Owners()
	if reason := a.conflict(claim, owners); reason != "" {
		return fmt.Sprintf("%s is taken by %s", address, reason)
	}
	a.add(claim, address)
	return ""
}

// choose gives a claim without a wish the address of its sharing key, or else a free one.
func (a *assigner) choose(claim Claim) {
	if a.Now.Sub(claim.Since).Abs() < holdBack && !a.Now.IsZero() { // Since is of another peer's clock
		a.plan.HeldBack = true
		return
	}
	if claim.Sharing != nil {
		for _, address := range slices.SortedFunc(maps.Keys(a.allocations), netip.Addr.Compare) {
			if owners := a.allocations[address].Owners(); len(owners) > 0 && a.conflict(claim, owners) == "" {
				a.add(claim, address)
				return
			}
		}
	}
	for a.next.IsValid() && !a.free(a.next) {
		a.next = a.Pool.after(a.next)
	}
	if !a.next.IsValid() {
		a.plan.refuse(claim.Owner, fmt.Sprintf("no address of the pool %s is free", a.Pool))
		return
	}
	a.add(claim, a.next)
}

// add makes a claim an owner of an address. If another owner is leaving, a later plan does that: the other one may still use its ports.
func (a *assigner) add(claim Claim, address netip.Addr) {
	if !a.losesOwner(address) {
		a.allocations[address] = a.allocations[address].with(claim.Owner)
	}
}

func (a *assigner) losesOwner(address netip.Addr) bool {
	return slices.ContainsFunc(a.Taken[address].Owners(), func(o Owner) bool { return !a.allocations[address].Has(o) })
}

// conflict names the first of the owners with which a claim cannot share an address, and the reason. It returns "" if there is none.
func (a *assigner) conflict(claim Claim, owners []Owner) string {
	for _, owner := range owners {
		other := a.claims[owner]
		switch reason := claim.Conflict(other); {
		case reason == "":
		case other.Wish == "" && other.Sharing == nil:
			return fmt.Sprintf("%s, which got it first: have that %s request another address", owner, owner.Kind)
		default:
			return fmt.Sprintf("%s: %s", owner, reason)
		}
	}
	return ""
}

// refusal returns why an address cannot be assigned at all, or "".
func (s State) refusal(address netip.Addr) string {
	if len(s.Pool) == 0 {
		return fmt.Sprintf("the pool has no %s addresses", FamilyOf(address))
	}
	if !s.Pool.Contains(address) {
		return fmt.Sprintf("%s is not in the pool %s", address, s.Pool)
	}
	if host, is := s.Hosts[address]; is {
		return fmt.Sprintf("%s is the address of node %s", address, host)
	}
	return ""
}

// free reports whether an address can be assigned to a claim without a wish.
func (a *assigner) free(address netip.Addr) bool {
	_, taken := a.allocations[address]
	_, host := a.Hosts[address]
	return !taken && !host && !odd(address) && !a.wished[address.String()]
}

// odd reports whether an address looks like a network or broadcast address, which some clients refuse to connect to. For IPv6 that is the
// subnet-router anycast address.
func odd(address netip.Addr) bool {
	if !address.Is4() {
		both := address.As16()
		return [8]byte(both[8:]) == [8]byte{}
	}
	last := address.As4()[3]
	return last == 0 || last == 255
}

// first returns the address at which the search for a free address begins. after returns the next one, or the invalid address at the end.
func (p Pool) first() netip.Addr {
	if len(p) == 0 {
		return netip.Addr{}
	}
	return p[0].First
}

func (p Pool) after(address netip.Addr) netip.Addr {
	for i, r := range p {
		if !r.Contains(address) {
			continue
		}
		if address != r.Last {
			return address.Next()
		}
		if i+1 < len(p) {
			return p[i+1].First
		}
	}
	return netip.Addr{}
}
