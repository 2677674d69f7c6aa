package vip

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// State is the variable part of the ruleset: the elements of its maps and sets, and the chains that they jump to. All other rules are constant.
type State struct {
	Vips      map[FrontKey]Verdict           // for all clients, unless Outside matches first
	Outside   map[FrontKey]Verdict           // for clients from outside the cluster
	Refused   map[FrontKey]struct{}          // fronts without targets, which reject connections
	Endpoints map[EndpointKey]netip.AddrPort // the targets that the chains choose from
	Sticky    map[StickyKey]struct{}         // the targets that session affinity may still use
	Memory    map[FrontKey]Verdict           // fronts with session affinity, and the chain that records their targets
	Shared    map[FrontKey]struct{}          // fronts that yield to host processes
	Guarded   map[FrontKey]struct{}          // fronts that accept only clients from their Sources
	Sources   map[SourceKey]struct{}
	Chains    map[Chain]struct{}
}

// NewState returns the empty state.
func NewState() State {
	return State{
		Vips: map[FrontKey]Verdict{}, Outside: map[FrontKey]Verdict{}, Refused: map[FrontKey]struct{}{},
		Endpoints: map[EndpointKey]netip.AddrPort{}, Sticky: map[StickyKey]struct{}{}, Memory: map[FrontKey]Verdict{}, Chains: map[Chain]struct{}{},
		Shared: map[FrontKey]struct{}{}, Guarded: map[FrontKey]struct{}{}, Sources: map[SourceKey]struct{}{},
	}
}

// add puts a front's elements and chains into s.
func (s State) add(f *Front) {
	if v, ok := f.internalVerdict(); ok {
		s.Vips[f.Key] = v
		s.addChain(v)
	}
	if v, ok := f.externalVerdict(); ok {
		s.Outside[f.Key] = v
		s.addChain(v)
	}
	if f.refused() {
		s.Refused[f.Key] = struct{}{}
	}
	for i, target := range f.Targets {
		s.Endpoints[EndpointKey{f.Key, uint32(i)}] = target
	}
	if f.LocalOutside {
		for i, target := range f.Local {
			s.Endpoints[EndpointKey{f.Key, uint32(localIndex + i)}] = target
		}
	}
	if f.Shared {
		s.Shared[f.Key] = struct{}{}
	}
	if len(f.Sources) > 0 {
		s.Guarded[f.Key] = struct{}{}
	}
	for _, source := range f.Sources {
		s.Sources[SourceKey{f.Key, source}] = struct{}{}
	}
	if v, ok := f.affinityVerdict(); ok {
		s.Memory[f.Key] = v
		s.addChain(v)
		for _, target := range f.allTargets() {
			s.Sticky[StickyKey{f.Key, target}] = struct{}{}
		}
	}
}

func (s State) addChain(v Verdict) {
	if !v.Drop {
		s.Chains[v.Chain] = struct{}{}
	}
}

// allTargets returns the targets for internal and for external clients.
func (f *Front) allTargets() []netip.AddrPort {
	if !f.LocalOutside {
		return f.Targets
	}
	return sortTargets(slices.Concat(f.Targets, f.Local))
}

// Changes turns one State into another. It is applied in this order: add chains, delete elements, add elements, delete chains. An element whose
// value changes is in both Delete and Add.
type Changes struct {
	AddChains    []Chain
	Delete, Add  Elements
	DeleteChains []Chain
	// Gone lists the targets that UDP fronts have lost, and Opened the UDP fronts that had no target before. Their conntrack entries must be
	// deleted, or clients would keep sending to the removed target, or to the untranslated address.
	Gone   []StickyKey
	Opened []FrontKey
}

// Elements are entries of the maps.
type Elements struct {
	Vips, Outside []VerdictElement
	Memory        []VerdictElement
	Refused       []FrontKey
	Endpoints     []EndpointElement
	Sticky        []StickyKey
	Shared        []FrontKey
	Guarded       []FrontKey
	Sources       []SourceKey
}

// VerdictElement is an entry of Vips, Outside or Memory.
type VerdictElement struct {
	Key     FrontKey
	Verdict Verdict
}

// EndpointElement is an entry of Endpoints.
type EndpointElement struct {
	Key    EndpointKey
	Target netip.AddrPort
}

// Empty reports whether there is nothing to do.
func (c Changes) Empty() bool {
	return len(c.AddChains)+len(c.DeleteChains)+len(c.Gone)+len(c.Opened) == 0 && c.Delete.count()+c.Add.count() == 0
}

func (e Elements) count() int {
	return len(e.Vips) + len(e.Outside) + len(e.Memory) + len(e.Refused) + len(e.Endpoints) + len(e.Sticky) +
		len(e.Shared) + len(e.Guarded) + len(e.Sources)
}

// Diff returns the sorted changes from old to next.
func Diff(old, next State) Changes {
	var c Changes
	c.Delete.Vips, c.Add.Vips = diffMaps(old.Vips, next.Vips, verdictElement)
	c.Delete.Outside, c.Add.Outside = diffMaps(old.Outside, next.Outside, verdictElement)
	c.Delete.Memory, c.Add.Memory = diffMaps(old.Memory, next.Memory, verdictElement)
	c.Delete.Refused, c.Add.Refused = diffMaps(old.Refused, next.Refused, keyOnly[FrontKey])
	c.Delete.Endpoints, c.Add.Endpoints = diffMaps(old.Endpoints, next.Endpoints, endpointElement)
	c.Delete.Sticky, c.Add.Sticky = diffMaps(old.Sticky, next.Sticky, keyOnly[StickyKey])
	c.Delete.Shared, c.Add.Shared = diffMaps(old.Shared, next.Shared, keyOnly[FrontKey])
	c.Delete.Guarded, c.Add.Guarded = diffMaps(old.Guarded, next.Guarded, keyOnly[FrontKey])
	c.Delete.Sources, c.Add.Sources = diffMaps(old.Sources, next.Sources, keyOnly[SourceKey])
	c.DeleteChains, c.AddChains = diffMaps(old.Chains, next.Chains, keyOnly[Chain])
	c.Gone, c.Opened = goneUDP(old, next), openedUDP(old, next)
	c.sort()
	return c
}

// goneUDP finds the UDP targets in old that next does not have.
func goneUDP(old, next State) []StickyKey {
	remain := make(map[StickyKey]struct{}, len(next.Endpoints))
	for key, target := range next.Endpoints {
		if key.Front.Protocol == UDP {
			remain[StickyKey{key.Front, target}] = struct{}{}
		}
	}
	gone := map[StickyKey]struct{}{}
	for key, target := range old.Endpoints {
		was := StickyKey{key.Front, target}
		if _, still := remain[was]; key.Front.Protocol == UDP && !still {
			gone[was] = struct{}{}
		}
	}
	return slices.Collect(maps.Keys(gone))
}

// openedUDP finds the UDP fronts that have targets in next and had none in old.
func openedUDP(old, next State) []FrontKey {
	opened := map[FrontKey]struct{}{}
	for key := range next.Endpoints {
		if key.Front.Protocol == UDP {
			opened[key.Front] = struct{}{}
		}
	}
	for key := range old.Endpoints {
		delete(opened, key.Front)
	}
	return slices.Collect(maps.Keys(opened))
}

// Apply changes s in place, and is as strict as the kernel. It fails on deleting an absent element, on adding an existing key with another value,
// and on a verdict whose chain does not exist.
func (s State) Apply(c Changes) error {
	for _, chain := range c.AddChains {
		s.Chains[chain] = struct{}{}
	}
	if err := s.delete(c.Delete); err != nil {
		return err
	}
	if err := s.insert(c.Add); err != nil {
		return err
	}
	for _, chain := range c.DeleteChains {
		if _, ok := s.Chains[chain]; !ok {
			return fmt.Errorf("delete chain %s: no such chain", chain.Name())
		}
		delete(s.Chains, chain)
	}
	for _, verdicts := range []map[FrontKey]Verdict{s.Vips, s.Outside, s.Memory} {
		for key, v := range verdicts {
			if _, ok := s.Chains[v.Chain]; !v.Drop && !ok {
				return fmt.Errorf("%s goes to chain %s, which does not exist", key, v.Chain.Name())
			}
		}
	}
	return nil
}

func (s State) delete(e Elements) error {
	for _, v := range e.Vips {
		if err := remove("vip", s.Vips, v.Key, v.Verdict); err != nil {
			return err
		}
	}
	for _, v := range e.Outside {
		if err := remove("outside", s.Outside, v.Key, v.Verdict); err != nil {
			return err
		}
	}
	for _, v := range e.Memory {
		if err := remove("memory", s.Memory, v.Key, v.Verdict); err != nil {
			return err
		}
	}
	for _, p := range e.Endpoints {
		if err := remove("endpoint", s.Endpoints, p.Key, p.Target); err != nil {
			return err
		}
	}
	return errors.Join(
		removeAll("refused", s.Refused, e.Refused), removeAll("sticky", s.Sticky, e.Sticky),
		removeAll("shared", s.Shared, e.Shared), removeAll("guarded", s.Guarded, e.Guarded), removeAll("source", s.Sources, e.Sources),
	)
}

func (s State) insert(e Elements) error {
	for _, v := range e.Vips {
		if err := put("vip", s.Vips, v.Key, v.Verdict); err != nil {
			return err
		}
	}
	for _, v := range e.Outside {
		if err := put("outside", s.Outside, v.Key, v.Verdict); err != nil {
			return err
		}
	}
	for _, v := range e.Memory {
		if err := put("memory", s.Memory, v.Key, v.Verdict); err != nil {
			return err
		}
	}
	for _, p := range e.Endpoints {
		if err := put("endpoint", s.Endpoints, p.Key, p.Target); err != nil {
			return err
		}
	}
	putAll(s.Refused, e.Refused)
	putAll(s.Sticky, e.Sticky)
	putAll(s.Shared, e.Shared)
	putAll(s.Guarded, e.Guarded)
	putAll(s.Sources, e.Sources)
	return nil
}

func remove[K, V comparable](what string, m map[K]V, key K, value V) error {
	if was, ok := m[key]; !ok || was != value {
		return fmt.Errorf("delete %s %v: not there as %v", what, key, value)
	}
	delete(m, key)
	return nil
}

func removeAll[K comparable](what string, m map[K]struct{}, keys []K) error {
	for _, key := range keys {
		if err := remove(what, m, key, struct{}{}); err != nil {
			return err
		}
	}
	return nil
}

func put[K, V comparable](what string, m map[K]V, key K, value V) error {
	if was, ok := m[key]; ok && was != value {
		return fmt.Errorf("add %s %v: there already as %v", what, key, was)
	}
	m[key] = value
	return nil
}

func putAll[K comparable](m map[K]struct{}, keys []K) {
	for _, key := range keys {
		m[key] = struct{}{}
	}
}

// String lists one element per line, sorted, so that equal states have equal text.
func (s State) String() string {
	var lines []string
	for key, v := range s.Vips {
		lines = append(lines, fmt.Sprintf("vip %s %s", key, v))
	}
	for key, v := range s.Outside {
		lines = append(lines, fmt.Sprintf("outside %s %s", key, v))
	}
	for key, v := range s.Memory {
		lines = append(lines, fmt.Sprintf("memory %s %s", key, v))
	}
	for key := range s.Refused {
		lines = append(lines, fmt.Sprintf("refused %s", key))
	}
	for key, target := range s.Endpoints {
		kind, index := "endpoint", key.Index
		if index >= localIndex {
			kind, index = "local", index-localIndex
		}
		lines = append(lines, fmt.Sprintf("%s %s %d %s", kind, key.Front, index, target))
	}
	for key := range s.Sticky {
		lines = append(lines, fmt.Sprintf("sticky %s %s", key.Front, key.Target))
	}
	for key := range s.Shared {
		lines = append(lines, fmt.Sprintf("shared %s", key))
	}
	for key := range s.Guarded {
		lines = append(lines, fmt.Sprintf("guarded %s", key))
	}
	for key := range s.Sources {
		lines = append(lines, fmt.Sprintf("source %s %s", key.Front, key.Source))
	}
	for chain := range s.Chains {
		lines = append(lines, "chain "+chain.Name())
	}
	slices.Sort(lines)
	if len(lines) == 0 {
		return ""
	}
	return strings.Join(lines, "\n") + "\n"
}

func (c *Changes) sort() {
	for _, e := range []*Elements{&c.Delete, &c.Add} {
		byVerdictKey := func(a, b VerdictElement) int { return a.Key.compare(b.Key) }
		slices.SortFunc(e.Vips, byVerdictKey)
		slices.SortFunc(e.Outside, byVerdictKey)
		slices.SortFunc(e.Memory, byVerdictKey)
		slices.SortFunc(e.Refused, FrontKey.compare)
		slices.SortFunc(e.Endpoints, func(a, b EndpointElement) int {
			return cmp.Or(a.Key.Front.compare(b.Key.Front), cmp.Compare(a.Key.Index, b.Key.Index))
		})
		slices.SortFunc(e.Sticky, compareSticky)
		slices.SortFunc(e.Shared, FrontKey.compare)
		slices.SortFunc(e.Guarded, FrontKey.compare)
		slices.SortFunc(e.Sources, func(a, b SourceKey) int {
			return cmp.Or(a.Front.compare(b.Front), a.Source.Compare(b.Source))
		})
	}
	byName := func(a, b Chain) int { return strings.Compare(a.Name(), b.Name()) }
	slices.SortFunc(c.AddChains, byName)
	slices.SortFunc(c.DeleteChains, byName)
	slices.SortFunc(c.Gone, compareSticky)
	slices.SortFunc(c.Opened, FrontKey.compare)
}

func compareSticky(a, b StickyKey) int {
	return cmp.Or(a.Front.compare(b.Front), a.Target.Compare(b.Target))
}

// diffMaps lists the entries to delete and to add; a changed one is in both.
func diffMaps[K, V comparable, E any](old, next map[K]V, element func(K, V) E) (del, add []E) {
	for key, value := range old {
		if now, ok := next[key]; !ok || now != value {
			del = append(del, element(key, value))
		}
	}
	for key, value := range next {
		if was, ok := old[key]; !ok || was != value {
			add = append(add, element(key, value))
		}
	}
	return del, add
}

func verdictElement(key FrontKey, v Verdict) VerdictElement { return VerdictElement{key, v} }

func endpointElement(key EndpointKey, target netip.AddrPort) EndpointElement {
	return EndpointElement{key, target}
}

func keyOnly[K any](key K, _ struct{}) K { return key }

// sortTargets sorts targets in place and removes duplicates.
func sortTargets(targets []netip.AddrPort) []netip.AddrPort {
	slices.SortFunc(targets, netip.AddrPort.Compare)
	return slices.Compact(targets)
}
