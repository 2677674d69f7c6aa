package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"shoal/peer/wire/adminapi"
)

// purge purges the package from the last host, whose role the others take over, and then from all hosts.
func (m *machines) purge(ctx context.Context) error {
	last := len(m.hosts) - 1
	if last > 0 {
		gone := m.hosts[last]
		begun := time.Now()
		if err := gone.purge(ctx); err != nil {
			return err
		}
		m.note("`apt purge` on one host, until it has left", seconds(gone.theirs(time.Since(begun))))
		took, err := m.await(ctx, 2*time.Minute, gone.name()+" has no vote any more", func(ctx context.Context) error {
			return m.hosts[0].without(ctx, gone)
		})
		if err != nil {
			return err
		}
		m.note("… until it has no vote any more", seconds(took))
	}
	for i := last - 1; i > 0; i-- {
		// Either of the last two hosts may be the voter, and dpkg stops a package before it is known to be
		// purged.
		if _, err := m.hosts[i].run(ctx, "peer leave"); err != nil {
			return err
		}
		if err := m.hosts[i].purge(ctx); err != nil {
			return err
		}
	}
	// The last replica of the cluster's data stays until an operator confirms its deletion.
	founder := m.hosts[0]
	said, err := founder.run(ctx, "apt-get purge --yes shoal 2>&1")
	if err != nil {
		return err
	}
	if !strings.Contains(said, "/var/lib/shoal/peer uninstall --allow data-loss") {
		return fmt.Errorf("%s: the last data of a cluster are purged, or nobody says how to: %s", founder.name(), said)
	}
	if _, err := founder.run(ctx, "/var/lib/shoal/peer uninstall --allow data-loss --yes"); err != nil {
		return err
	}
	if err := founder.clean(ctx); err != nil {
		return err
	}
	m.note("traces that are left on the hosts", "none")
	return os.Remove(m.file("kubeconfig"))
}

// purge removes everything from a host that the cluster does not depend on.
func (h *host) purge(ctx context.Context) error {
	said, err := h.run(ctx, "apt-get purge --yes shoal 2>&1")
	if err != nil {
		return err
	}
	if strings.Contains(said, "uninstall --allow data-loss") {
		return fmt.Errorf("%s: %s", h.name(), said)
	}
	return h.clean(ctx)
}

// clean returns nil if a host is in the state that it had before the installation.
func (h *host) clean(ctx context.Context) error {
	before, err := os.ReadFile(h.file("before"))
	if err != nil {
		return err
	}
	after, err := h.run(ctx, traces)
	if err != nil {
		return err
	}
	var left []string
	known := strings.Split(string(before), "\n")
	for line := range strings.Lines(after) {
		line = strings.TrimSpace(line)
		if !slices.Contains(known, line) {
			left = append(left, line)
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%s still has\n  %s", h.name(), strings.Join(left, "\n  "))
	}
	return nil
}

// without returns nil if, in this peer's view, the other host is no voter of any shard.
func (h *host) without(ctx context.Context, gone *host) error {
	said, err := h.run(ctx, "peer status -o json")
	if said == "" {
		return err // if there is a problem, the command prints it and fails
	}
	var status adminapi.Status
	if err := json.Unmarshal([]byte(said), &status); err != nil {
		return fmt.Errorf("%s: %w: %s", h.name(), err, said)
	}
	for _, peer := range status.Peers {
		if peer.Name != gone.name() {
			continue
		}
		for _, shard := range status.Shards {
			if slices.Contains(shard.Voters, peer.PeerID) {
				return fmt.Errorf("%s votes in shard %d", gone.name(), shard.Shard)
			}
		}
	}
	return nil
}
