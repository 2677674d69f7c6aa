package firewall

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// snapshot reads the host's tables in the network namespace of the process. With an error it returns those that it could read.
func snapshot(ctx context.Context) ([]*table, error) {
	tables, err := readNftables()
	legacy, legacyErr := readLegacy(ctx)
	return append(tables, legacy...), errors.Join(err, legacyErr)
}

// Closed names the firewalls that deny by default and lack the exceptions, for the IP versions of the pod CIDRs.
func Closed(ctx context.Context, pods ...netip.Prefix) (names []string, err error) {
	tables, err := snapshot(ctx)
	for _, t := range tables {
		if chains := t.closed(input, forward, output); len(chains) > 0 && slices.ContainsFunc(pods, t.filters) {
			names = append(names, t.describe(chains))
		}
	}
	return names, err
}

// DropsForwarded names the firewalls that forward no packet of pods. Unlike Closed, it trusts any rule that the administrator has for the pod
// CIDR or the pods' interfaces.
func DropsForwarded(ctx context.Context, pods ...netip.Prefix) (names []string, err error) {
	tables, err := snapshot(ctx)
	for _, t := range tables {
		dropped := func(cidr netip.Prefix) bool { return t.filters(cidr) && !t.admits(cidr) }
		if chains := t.closed(forward); len(chains) > 0 && slices.ContainsFunc(pods, dropped) {
			names = append(names, t.describe(chains))
		}
	}
	return names, err
}

// apply adds the exceptions where they are missing, and names the firewalls that it has changed.
func apply(ctx context.Context, apiPort uint16) (changed []string, err error) {
	tables, err := snapshot(ctx)
	failures := []error{err}
	for _, t := range tables {
		e, needed := t.plan(apiPort)
		if !needed {
			continue
		}
		if t.name == firewalldTable {
			needed, err = addZone(ctx, t, apiPort)
		} else {
			err = t.commit(ctx, e)
		}
		var chains []string
		for _, l := range e.link {
			chains = append(chains, l.from)
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("add rules to %s: %w", t.describe(chains), err))
		} else if needed {
			changed = append(changed, t.describe(chains))
		}
	}
	return changed, errors.Join(failures...)
}

// remove deletes what apply has added.
func remove(ctx context.Context) error {
	tables, err := snapshot(ctx)
	failures := []error{err}
	for _, t := range tables {
		e := t.removal()
		if len(e.remove) == 0 {
			continue
		}
		if err := t.commit(ctx, e); err != nil {
			failures = append(failures, fmt.Errorf("remove %s: %w", t.describe(e.remove), err))
		}
	}
	loaded := slices.ContainsFunc(tables, func(t *table) bool { return t.name == firewalldTable && t.hasZone() })
	return errors.Join(append(failures, removeZone(ctx, loaded))...)
}

// commit uses iptables for the tables that iptables can read, and netlink for the others.
func (t *table) commit(ctx context.Context, e edit) error {
	if !t.ofIptables() {
		return commitNftables(t, e)
	}
	tool, err := findIptables(ctx, t.family, t.legacy)
	if err == nil {
		_, err = run(ctx, "", tool, "--wait", lockWait, "-t", t.name, "-S")
	}
	switch {
	case err == nil:
		err = commitIptables(ctx, tool, t, e)
	case !t.legacy && (errors.Is(err, errNoIptables) || strings.Contains(err.Error(), "incompatible") || strings.Contains(err.Error(), "Parsing")):
		err = commitNftables(t, e)
	}
	return err
}

// commitIptables leaves to netlink the jumps in base chains that nft has added to the table, which iptables does not see.
func commitIptables(ctx context.Context, tool string, t *table, e edit) error {
	native := func(l link) bool {
		at := t.chain(l.from).hook
		return at != "" && l.from != string(at)
	}
	visible := func(l link) bool { return !native(l) }
	before := edit{unlink: slices.DeleteFunc(slices.Clone(e.unlink), visible)}
	after := edit{link: slices.DeleteFunc(slices.Clone(e.link), visible)}
	e.unlink = slices.DeleteFunc(slices.Clone(e.unlink), native)
	e.link = slices.DeleteFunc(slices.Clone(e.link), native)
	if err := commitNftables(t, before); err != nil {
		return err
	}
	if _, err := run(ctx, restoreScript(t, e), tool+"-restore", "--noflush", "--wait", lockWait); err != nil {
		return err
	}
	return commitNftables(t, after)
}
