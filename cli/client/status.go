package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/bytesize"
	"shoal/internal/renamed"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

// diagnosisTimeout exceeds the 12 s that a peer may spend waiting for other peers, shards and gateways before it evaluates the objects.
const diagnosisTimeout = 30 * time.Second

type statusCommand struct {
	Output string `short:"o" help:"text, json, or wide for the table of shards on a terminal too." enum:"text,wide,json" default:"text"`
	connect.Flags
}

// Run prints what the peer sees. A peer that names problems makes the command fail.
func (s *statusCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	peer, err := admin(s.Flags, source)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, diagnosisTimeout)
	defer cancel()
	status, err := peer.Diagnose(ctx)
	if errors.Is(err, adminapi.ErrNotAdministrator) {
		return s.printProjects(ctx, source, std.Out)
	}
	if errors.Is(err, adminapi.ErrNotRunning) && source.Down != nil {
		if why := source.Down(); why != "" {
			return fmt.Errorf("%w: %s", err, why)
		}
	}
	if err != nil {
		return err
	}
	if s.Output == "json" {
		return stdio.PrintJSON(std.Out, status)
	}
	brief := s.Output != "wide" && stdio.IsTerminal(std.Out) && isBrief(status)
	if brief {
		if apps, err := s.readApps(ctx, source); err != nil { // a witness has no API, for example
			fmt.Fprintf(std.Out, "The apps are not listed: %s\n\n", stdio.Plain(err.Error()))
		} else if err := printApps(std.Out, apps); err != nil {
			return err
		}
	}
	if err := printStatus(std.Out, status, brief); err != nil {
		return err
	}
	if len(status.Problems) > 0 {
		return problemList(status.Problems)
	}
	return nil
}

// problemList are an error of as many sentences. Each has a line, below the first one's, which stands behind the program's name.
type problemList []string

func (p problemList) Error() string { return strings.Join(p, "\n      ") }

// printStatus sums the shards up in one line if brief is set.
func printStatus(out io.Writer, status *adminapi.Status, brief bool) error {
	ready := "ready"
	if !status.Ready {
		ready = "not ready"
	}
	fmt.Fprintf(out, "%s (%s) of cluster %s: %s, at %s, version %s, up %s\n\n",
		status.Name, status.PeerID, status.ClusterID, ready, status.Address, status.Version, time.Since(status.Started).Round(time.Second))
	names := map[string]string{}
	for _, peer := range status.Peers {
		names[peer.PeerID] = peer.Name
	}
	if err := printPeers(out, "PEER", withoutReplaced(status)); err != nil {
		return err
	}
	fmt.Fprintln(out)
	if status.Guest {
		fmt.Fprintf(out, "This peer is a guest. Feeder: %s. A full peer has the status of the whole cluster.\n", cmp.Or(status.Feeder, "none"))
	} else if err := printShards(out, status.Shards, names, brief); err != nil {
		return err
	} else if err := printGuests(out, status.Guests); err != nil {
		return err
	}
	if status.FailuresTolerated != nil {
		fmt.Fprintf(out, "\nNode failures tolerated now: %d\n", *status.FailuresTolerated)
	}
	if len(status.Settings) > 0 {
		fmt.Fprintf(out, "\nSettings (peer set):")
		for _, name := range slices.Sorted(maps.Keys(status.Settings)) {
			fmt.Fprintf(out, " %s=%s", renamed.Setting(name), status.Settings[name])
		}
		fmt.Fprintln(out)
	}
	if status.Store != nil {
		fmt.Fprintf(out, "\n%s\n", storeLine(status.Store))
	}
	if len(status.APIHolders) > 0 {
		fmt.Fprintf(out, "\nAPI address: %s, announced by %s\n", status.APIAddress, strings.Join(status.APIHolders, ", "))
	}
	if status.Backups != nil {
		fmt.Fprintf(out, "\n%s\n", BackupLine(status.Backups))
	}
	if len(status.Volumes) > 0 {
		fmt.Fprintf(out, "\n%s\n", volumeLine(status.Volumes))
	}
	if len(status.Restored) > 0 {
		fmt.Fprintf(out, "\nRestored on this node:\n  %s\n", strings.Join(status.Restored, "\n  "))
	}
	if tunnel := tunnelLines[status.Tunnel]; tunnel != "" {
		fmt.Fprintf(out, "\n%s\n", tunnel)
	}
	printConditions(out, status)
	for _, note := range status.Notes {
		fmt.Fprintf(out, "\n%s\n", note)
	}
	return nil
}

// storeLine compares the size of the datastore with its limit.
func storeLine(store *adminapi.StoreStatus) string {
	line := "Datastore: " + bytesize.Format(store.FullestPeerBytes) + " on the fullest peer, "
	switch {
	case store.LimitBytes == 0:
		return line + "no limit"
	case store.EnforcedBytes != store.LimitBytes:
		return line + "limit " + bytesize.Format(store.LimitBytes) + " (not enforced yet)"
	}
	return line + "limit " + bytesize.Format(store.LimitBytes)
}

// printConditions prints the cluster's list of problems.
func printConditions(out io.Writer, status *adminapi.Status) {
	if len(status.Conditions) > 0 {
		fmt.Fprintln(out, "\nProblems:")
		printProblems(out, status.Conditions, "peer status")
	}
	if status.Stale != "" {
		fmt.Fprintf(out, "\n%s\n", stdio.Plain(status.Stale))
	}
	if status.Partial {
		fmt.Fprintln(out, "\n"+incompleteList)
	}
	if len(status.Unheard) > 0 {
		fmt.Fprintf(out, "\n%s\n", stdio.Plain(adminapi.Unheard(status.Unheard)))
	}
}

// tunnelLines say who carries the packets between pods of this host and others, where the kernel does not.
var tunnelLines = map[string]string{
	"stand-in": "The kernel has no WireGuard: peer-containerd carries the traffic between pods of this host and others.",
	"peer":     "The kernel has no WireGuard: this peer carries the traffic between pods of this host and others, which pauses when it restarts.",
}

// withoutReplaced is the full peers without former members whose name a current member has, as after `peer set-trust`.
func withoutReplaced(status *adminapi.Status) []adminapi.PeerStatus {
	current := map[string]bool{}
	for _, peer := range slices.Concat(status.Peers, status.Guests) {
		current[peer.Name] = current[peer.Name] || !peer.Gone()
	}
	return slices.DeleteFunc(slices.Clone(status.Peers), func(peer adminapi.PeerStatus) bool { return peer.Gone() && current[peer.Name] })
}

// printPeers prints the members as a table, and those that are none any more in a line.
func printPeers(out io.Writer, heading string, peers []adminapi.PeerStatus) error {
	table := stdio.NewTable(out, heading, "ID", "ADDRESS", "STATE", "ZONE", "VERSION", "RTT")
	var gone []string
	for _, peer := range peers {
		if peer.Gone() {
			if former := fmt.Sprintf("%s (%s)", peer.Name, peer.State); !slices.Contains(gone, former) {
				gone = append(gone, former)
			}
			continue
		}
		state := peer.State
		if peer.Restarting {
			state = "restarting"
		}
		if peer.HostAlive {
			state += " (host alive, peer down)"
		}
		if peer.Leaving {
			state += ", leaving"
		}
		if peer.Rebooting() {
			state += ", rebooting"
		}
		if peer.Witness {
			state += ", witness"
		}
		if peer.Far {
			state += ", far"
		}
		table.Row(peer.Name, peer.PeerID, stdio.Dash(peer.Address), state, stdio.Dash(stdio.Plain(peer.Zone)), stdio.Dash(stdio.Plain(peer.Version)),
			roundTrip(peer.RoundTripSeconds))
	}
	if err := table.Print(out); err != nil {
		return err
	}
	if len(gone) > 0 {
		fmt.Fprintf(out, "Former members: %s\n", strings.Join(gone, ", "))
	}
	return nil
}

func roundTrip(seconds float64) string {
	switch milliseconds := 1000 * seconds; {
	case seconds == 0:
		return "-"
	case milliseconds < 10:
		return fmt.Sprintf("%.1fms", max(milliseconds, 0.1))
	default:
		return fmt.Sprintf("%.0fms", milliseconds)
	}
}

// listedGuests is how many guests the text output lists.
const listedGuests = 20

// printGuests lists the guests, those that are not alive first.
func printGuests(out io.Writer, guests []adminapi.PeerStatus) error {
	if len(guests) == 0 {
		return nil
	}
	var ailing, alive []adminapi.PeerStatus
	for _, guest := range guests {
		if guest.State == "alive" && !guest.Restarting {
			alive = append(alive, guest)
		} else {
			ailing = append(ailing, guest)
		}
	}
	fmt.Fprintln(out)
	err := printPeers(out, "GUEST", slices.Concat(ailing, alive)[:min(len(guests), listedGuests)])
	if more := len(guests) - listedGuests; more > 0 {
		fmt.Fprintf(out, "and %d more: %d of %d guests are alive (all of them: peer status -o json)\n", more, len(alive), len(guests))
	}
	return err
}

func printShards(out io.Writer, shards []adminapi.ShardStatus, names map[string]string, brief bool) error {
	if brief {
		_, err := fmt.Fprintln(out, shardsLine(shards))
		return err
	}
	table := stdio.NewTable(out, "SHARD", "LEADER", "VOTERS", "NON-VOTERS", "HERE", "NAMESPACES", "STATE")
	for _, shard := range shards {
		leader := "none"
		if shard.Leader != "" {
			leader = named(names, shard.Leader)
		}
		here := "no"
		if shard.Local {
			here = "yes"
		}
		table.Row(fmt.Sprint(shard.Shard), leader, listNamed(names, shard.Voters), listNamed(names, shard.NonVoters), here,
			fmt.Sprint(shard.Namespaces),
			ShardState(names, shard))
	}
	return table.Print(out)
}

// ShardState is what there is to say about a shard, in a few words.
func ShardState(names map[string]string, shard adminapi.ShardStatus) string {
	var state []string
	switch {
	case shard.Lost:
		state = append(state, "no quorum: "+listNamed(names, shard.Missing)+" missing")
	case len(shard.Missing) > 0:
		state = append(state, listNamed(names, shard.Missing)+" missing")
	}
	if shard.Quarantine != "" {
		state = append(state, "quarantined here: "+shard.Quarantine)
	}
	for _, peer := range slices.Sorted(maps.Keys(shard.Quarantined)) {
		state = append(state, "quarantined on "+named(names, peer)+": "+shard.Quarantined[peer])
	}
	if shard.Trouble != "" {
		state = append(state, shard.Trouble)
	}
	if state = append(state, shard.Moves...); len(state) == 0 {
		return "ok"
	}
	return strings.Join(state, "; ")
}

func named(names map[string]string, id string) string {
	if name := names[id]; name != "" {
		return name
	}
	return id
}

func listNamed(names map[string]string, ids []string) string {
	var list []string
	for _, id := range ids {
		list = append(list, named(names, id))
	}
	slices.Sort(list)
	return stdio.Dash(strings.Join(list, ","))
}

// BackupLine summarizes the scheduled backups.
func BackupLine(s *adminapi.BackupStatus) string {
	last := "none yet"
	if made := s.State.Last; made.To == s.To {
		last = fmt.Sprintf("last %s by %s", backupplan.Stamp(made.Time.Truncate(time.Second)), made.By)
		if state := stateOf(backupplan.File{Name: made.Name}, s); state != noManifest {
			last += " (" + state + ")"
		}
	}
	next := Minute(s.Next)
	if s.Next.IsZero() {
		next = "never"
	}
	return fmt.Sprintf("Backups to %s: %s, next %s, retention: %s", s.To, last, next, s.Keep)
}

// Minute formats the time at which a backup is due.
func Minute(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// volumeLine counts volumes by their states.
func volumeLine(all []adminapi.Volume) string {
	counts := map[string]int{}
	var states []string
	for _, v := range all {
		counts[v.State]++
		if counts[v.State] == 1 {
			states = append(states, v.State)
		}
	}
	slices.Sort(states)
	for i, state := range states {
		states[i] = fmt.Sprintf("%d %s", counts[state], strings.ToLower(state))
	}
	return "Replicated volumes (peer volume list): " + strings.Join(states, ", ")
}
