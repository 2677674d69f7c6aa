// Package problems is the catalogue of the error lines of `peer status`. A package that finds a problem formats it with one of these entries.
// A test checks that docs/troubleshooting.md explains each entry's phrase.
package problems

import (
	"fmt"
	"slices"
	"strings"

	"shoal/peer/health/crashlog"
)

// Problem is one kind of problem.
type Problem struct {
	// Phrase is the fixed part of the message, which users search the docs for.
	Phrase string
	format string
}

// Say formats the message.
func (p *Problem) Say(values ...any) string { return fmt.Sprintf(p.format, values...) }

// Problems are all entries that make `peer status` fail.
var Problems []*Problem

func problem(phrase, format string) *Problem {
	p := &Problem{Phrase: phrase, format: format}
	Problems = append(Problems, p)
	return p
}

// Problems of shards and peers.
var (
	NoQuorum    = problem("no quorum", "%s no quorum: %s missing (start %s; if %s cannot come back: peer recover)")
	NoLeader    = problem("no known leader", "%s no known leader (an election takes a second or two)")
	Quarantined = problem("is quarantined", "%s: the replica %s is quarantined: %s")
	Broken      = problem("the local replica is not running", "%s: the local replica is not running: %s")
	PeersLost   = problem("unreachable", "%s unreachable%s (start %s; for a node that will not come back: peer delete node %s)")
	PeersDown   = problem("host alive, peer down", "%s unreachable%s (host alive, peer down: start the peer on %s; log: journalctl -u peer -n 50)")
	Crashes     = problem("crashes at each start",
		"%s crashes at each start, %d times so far, and says: %s (fix that on its host; full log: journalctl -u peer -n 50)")
	Exited     = problem("has exited with an error", "%s has exited with an error: %s (full log on its host: journalctl -u peer -n 50)")
	DiskFailed = problem("is down because its disk has failed",
		"%s is down because its disk has failed: %s (see dmesg on its host; repair or replace the disk, then start the peer)")
	NodeFailed = problem("is up, but has failed", "%s is up, but has failed: %s (for the fix: peer why node/%[1]s)")
	Rebooting  = problem("is rebooting", "%s is rebooting, and keeps its replicas until %s")
	Evictions  = problem("evictions from them wait", "%s")
)

// WhyDown describes a report that explains why a peer is down.
func WhyDown(peer string, report crashlog.Report) string {
	switch {
	case report.Disk != "":
		return DiskFailed.Say(peer, report.Disk)
	case report.AtEachStart():
		return Crashes.Say(peer, report.Starts, report.Words())
	}
	return Exited.Say(peer, report.Words())
}

// Problems of a host.
var (
	Clock    = problem("this peer's clock is", "this peer's clock is %v: it refuses writes until the clock is corrected (is NTP running?)")
	Starting = problem("the API is starting", "the API is starting (try again in a moment)")
	NotReady = problem("the API is not ready", "the API is not ready: %s")
	Folder   = problem("not applied", "not applied: %s")
	Stuck    = problem("pod starts are stuck", "pod starts are stuck for over %s on this node: %s (delete the pods; if that fails, restart the peer)")

	Unhealthy = problem("this node is unhealthy", "this node is unhealthy: %s (see `peer help node-health`)")
)

// Problems of a host's network.
var (
	Firewall = problem("the host's firewall drops forwarded packets",
		"the host's firewall drops forwarded packets, including pod traffic: %s (on that host: sudo peer fix-firewall)")
	FirewallFix = problem("the firewall fix cannot be applied", "the firewall fix cannot be applied: %s (retried automatically)")
	Undialable  = problem("cannot be dialed at", "%s runs, but cannot be dialed at %s from %s: %s (allow TCP port %d in its firewalls; "+
		"or restart it with --advertise IP, or with --behind-nat if it accepts no inbound connections)")
	NoRelay    = problem("no relay is up", "no relay is up, so %s, behind NAT, may be running and only cut off (first start %s)")
	PodNetwork = problem("the pod network check fails", "the pod network check fails: %s")
	Collision  = problem("collides with the cluster's CIDR",
		"this host's %s collides with the cluster's CIDR %s, so the node or its pods cannot reach it (renumber that network, or remove it)")
)

// Problems of a guest.
var (
	NoFeeder = problem("this guest reaches no full peer",
		"this guest reaches no full peer (its pods keep running; if the peers have moved: peer join ADDRESS)")
	GuestOutdated = problem("this guest's registration is not current", "this guest's registration is not current: %s")
	GuestNotReady = problem("this guest is not ready", "this guest is not ready: %s")
)

// Problems of a cluster's settings.
var (
	CAEnds        = problem("the cluster's CA expires on", "the cluster's CA expires on %s (replace it: peer rotate ca)")
	BackupFailed  = problem("the last backup failed", "the last backup failed on %s: %s (retried automatically; to retry now: peer backup create)")
	BackupLate    = problem("a backup is late", "a backup is late: it was due at %s (create one: peer backup create)")
	BackupUntidy  = problem("old backups could not be removed", "old backups could not be removed: %s")
	Access        = problem("is invalid, the previous configuration still applies", "%s is invalid, the previous configuration still applies: %s")
	NoAPIHolder   = problem("no node announces the API address", "no node announces the API address %s (the peers' logs have the reason)")
	IssuerRefused = problem("tokens of an issuer are refused", "tokens of an issuer are refused: %s")
)

// Problems of the volumes and images of a backup.
var (
	BackupIncomplete = problem("the last backup lacks", "the last backup lacks %s (retried automatically; for the reasons: peer backup list)")
	BackupBroken     = problem("the last backup cannot be restored", "the last backup cannot be restored: %s (create one: peer backup create)")
	BackupUnchecked  = problem("the backup location cannot be checked", "the backup location cannot be checked: %s")
	BackupNever      = problem("no backup is scheduled", "no backup is scheduled: %v (change it: peer set backup-schedule)")
	BackupSlow       = problem("a backup has been running since", "a backup has been running since %s, and waits for %s")
)

// Problems of guests.
var (
	GuestKnowsKeys = problem("still knows the cluster's keys",
		"guest %s still knows the cluster's keys (rotate them: peer set-trust %[1]s guest --yes)")
	NoGuestSupport = problem("does not restrict guests", "%s runs version %s, whose API does not restrict guests (upgrade it, or stop it)")
)

// Problems of the registry.
var (
	SingleBlobs = problem("have no second replica", "%d blobs of the registry have no second replica: %s")
	LostImages  = problem("no reachable host has the content of",
		"no reachable host has the content of %s (start the missing nodes; otherwise push these images again, or delete them)")
)

// Notes are informational: they do not make `peer status` fail.
var Notes = []*Problem{OneVote, SiteEnds, History, Strays, Pinned, NoBackup, BackupsSuspended}

// NoBackup is about bound claims.
var NoBackup = &Problem{Phrase: "No backup has the data of", format: "No backup has the data of %s: %s"}

// BackupsSuspended is about a restored cluster.
var BackupsSuspended = &Problem{
	Phrase: "Backups are suspended",
	format: "Backups are suspended, because this cluster was restored. Unless the original still runs, resume them: peer set backup-to '%s'",
}

// Strays is about replica directories that belong to no volume.
var Strays = &Problem{
	Phrase: "These replicas belong to no known volume",
	format: "These replicas belong to no known volume, and are left untouched: %s",
}

// Pinned is about workloads whose pods can run on only one node.
var Pinned = &Problem{
	Phrase: "These workloads do not survive their host",
	format: "These workloads do not survive their host (`peer up` and `peer volume migrate --help` say how to replicate a claim):%s",
}

// History is about this peer's copy of the history.
var History = &Problem{Phrase: "History on this node", format: "History on this node: %s"}

// SiteEnds is about the certificate of an Ingress or a Gateway.
var SiteEnds = &Problem{
	Phrase: "The certificate in the Secret",
	format: "The certificate in the Secret %s/%s %s on %s: replace it, or see the events of its Ingress or Gateway if it is issued by ACME",
}

// OneVote is about clusters of two peers.
var OneVote = &Problem{
	Phrase: "has a single voter",
	format: "With two peers each shard has a single voter, and stops if that peer fails. " +
		"Add a third peer; a small host is enough: peer join --witness",
}

// Shards names some of a cluster's shards in front of a verb: "shard 3", "shards 1, 3", "all 9 shards".
func Shards(some []uint64, all int) (names string, several bool) {
	switch {
	case len(some) == 1:
		return fmt.Sprintf("shard %d", some[0]), false
	case len(some) == all:
		return fmt.Sprintf("all %d shards", all), true
	}
	numbers := make([]string, len(some))
	for i, shard := range slices.Sorted(slices.Values(some)) {
		numbers[i] = fmt.Sprint(shard)
	}
	return "shards " + strings.Join(numbers, ", "), true
}
