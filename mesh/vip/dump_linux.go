package vip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	nl "github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

// Dump reads the table from the kernel. It prints the elements as State does, and then the number of rules in each base chain.
func (k *kernelRuleset) Dump(context.Context) (string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	state, rules, err := k.read()
	if err != nil {
		return "", fmt.Errorf("read nftables table %s: %w", tableName, err)
	}
	text := state.String()
	for _, chain := range slices.Sorted(maps.Keys(rules)) {
		if _, parsed := parseChain(chain); !parsed {
			text += fmt.Sprintf("base %s: %d rules\n", chain, rules[chain])
		}
	}
	return text, nil
}

// read returns the elements, and the number of rules per chain. Both are empty if there is no table.
func (k *kernelRuleset) read() (State, map[string]int, error) {
	s := NewState()
	chains, rules, err := k.readRules()
	if err != nil || len(rules) == 0 {
		return s, rules, err
	}
	s.Chains = chains
	return s, rules, k.readElements(s)
}

// readRules returns the chains that belong to a State, and the number of rules in every chain. It omits the chains that await deletion.
func (k *kernelRuleset) readRules() (chains map[Chain]struct{}, rules map[string]int, err error) {
	if rules, err = nft.Rules(k.maps.table); err != nil {
		return nil, nil, err
	}
	chains = map[Chain]struct{}{}
	for name := range rules {
		parsed, ours := parseChain(name)
		switch {
		case ours && slices.Contains(k.unused, parsed):
			delete(rules, name)
		case ours:
			chains[parsed] = struct{}{}
		}
	}
	return chains, rules, nil
}

func (k *kernelRuleset) readElements(s State) error {
	return errors.Join(
		k.each(k.maps.vips, func(front FrontKey, e nftables.SetElement) error {
			v, err := decodeVerdict(e.Val)
			s.Vips[front] = v
			return err
		}),
		k.each(k.maps.outside, func(front FrontKey, e nftables.SetElement) error {
			v, err := decodeVerdict(e.Val)
			s.Outside[front] = v
			return err
		}),
		k.each(k.maps.memory, func(_ FrontKey, e nftables.SetElement) error {
			front, err := k.decodeFront(e.Key[paddedBytes:]) // see encodeMemory
			if err != nil {
				return err
			}
			s.Memory[front], err = decodeVerdict(e.Val)
			return err
		}),
		k.each(k.maps.refused, func(front FrontKey, _ nftables.SetElement) error {
			s.Refused[front] = struct{}{}
			return nil
		}),
		k.each(k.maps.endpoints, func(front FrontKey, e nftables.SetElement) error {
			if len(e.Key) < k.frontBytes()+indexBytes {
				return fmt.Errorf("key of %d bytes is too short", len(e.Key))
			}
			target, err := k.decodeTarget(e.Val)
			s.Endpoints[EndpointKey{front, nativeIndex(e.Key[k.frontBytes():])}] = target
			return err
		}),
		k.each(k.maps.shared, func(front FrontKey, _ nftables.SetElement) error {
			s.Shared[front] = struct{}{}
			return nil
		}),
		k.each(k.maps.guarded, func(front FrontKey, _ nftables.SetElement) error {
			s.Guarded[front] = struct{}{}
			return nil
		}),
		k.each(k.maps.sources, func(front FrontKey, e nftables.SetElement) error {
			source, err := k.decodeSource(e.Key, e.KeyEnd)
			s.Sources[SourceKey{front, source}] = struct{}{}
			return err
		}),
		k.each(k.maps.sticky, func(front FrontKey, e nftables.SetElement) error {
			target, err := k.decodeSticky(e.Key)
			s.Sticky[StickyKey{front, target}] = struct{}{}
			return err
		}),
	)
}

func (k *kernelRuleset) each(set *nftables.Set, do func(FrontKey, nftables.SetElement) error) error {
	elements, err := k.conn.GetSetElements(set)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("set %s: %w", set.Name, err)
	}
	for _, e := range elements {
		front, err := k.decodeFront(e.Key)
		if err == nil {
			err = do(front, e)
		}
		if err != nil {
			return fmt.Errorf("set %s: %w", set.Name, err)
		}
	}
	return nil
}

// decodeVerdict reads a verdict's netlink attributes.
func decodeVerdict(data []byte) (Verdict, error) {
	attributes, err := nl.UnmarshalAttributes(data)
	if err != nil {
		return Verdict{}, fmt.Errorf("verdict: %w", err)
	}
	var (
		kind  expr.VerdictKind
		chain string
	)
	for _, a := range attributes {
		switch a.Type {
		case unix.NFTA_VERDICT_CODE:
			kind = expr.VerdictKind(int32(bigUint32(a.Data)))
		case unix.NFTA_VERDICT_CHAIN:
			chain = strings.TrimRight(string(a.Data), "\x00")
		}
	}
	if kind == expr.VerdictDrop {
		return Verdict{Drop: true}, nil
	}
	parsed, ok := parseChain(chain)
	if kind != expr.VerdictGoto || !ok {
		return Verdict{}, fmt.Errorf("verdict %d to chain %q is not one of ours", kind, chain)
	}
	return Verdict{Chain: parsed}, nil
}

// parseChain reverses Chain.Name.
func parseChain(name string) (Chain, bool) {
	parts := strings.Split(name, "_")
	var c Chain
	if len(parts) == 2 && parts[0] == "remember" {
		seconds, err := strconv.Atoi(parts[1])
		return Chain{Affinity: seconds}, err == nil && seconds > 0
	}
	switch {
	case len(parts) != 2 && (len(parts) != 4 || parts[2] != "sticky"), !slices.Contains([]string{"lb", "local", "any"}, parts[0]):
		return Chain{}, false
	}
	c.Local, c.AnyPort = parts[0] == "local", parts[0] == "any"
	var err error
	if c.Count, err = strconv.Atoi(parts[1]); err != nil {
		return Chain{}, false
	}
	if len(parts) == 4 {
		if c.Affinity, err = strconv.Atoi(parts[3]); err != nil {
			return Chain{}, false
		}
	}
	return c, c.Name() == name
}
