package problems

// Problems of shards and peers.
var (
	NoQuorum = problem(Problem{
		Phrase: "no quorum",
		Text:   "%s no quorum: %s missing (start %s; if %s cannot come back: peer recover)",
		Cause:  "Most voters of these shards are down",
		Fix:    "Start the named peers, or see [Disaster recovery](disaster-recovery.md)",
		Topic:  "quorum", CoveredBy: []*Alert{AlertNoMajority},
	})
	NoLeader = problem(Problem{
		Phrase: "no known leader",
		Text:   "%s no known leader (an election takes a second or two)",
		Cause:  "An election is in progress, or this node is cut off",
		Fix:    "If it lasts, check `peer status` on another node, and port 7443 between them",
		Topic:  "leader", CoveredBy: []*Alert{AlertNoMajority},
	})
	Quarantined = problem(Problem{
		Phrase: "is quarantined",
		Text:   "%s: the replica %s is quarantined: %s",
		Cause:  "A shard replica is corrupt. It is replaced while the shard has quorum",
		Fix:    "Check whether that node's disk is failing or full",
		Topic:  "replicas",
	})
	Broken = problem(Problem{
		Phrase: "the local replica is not running",
		Text:   "%s: the local replica is not running: %s",
		Cause:  "This is normal in the first seconds after a start. Later, the usual cause is lost quorum",
		Fix:    "Fix the reason that follows in the message, or read the peer's log",
		Topic:  "replicas",
	})
	PeersDown = problem(Problem{
		Phrase: "host alive, peer down",
		Text:   "%s unreachable%s (host alive, peer down: start the peer on %s; log: journalctl -u peer -n 50)",
		Cause:  "The host responds and may run its pods, but its peer does not",
		Fix:    "Start the peer there: `sudo systemctl start peer`. Do not delete the node",
		Topic:  "peers", CoveredBy: []*Alert{AlertPeerLost},
	})
	PeersLost = problem(Problem{
		Phrase: "unreachable",
		Text:   "%s unreachable%s (start %s; for a node that will not come back, keep its disk and run: peer delete node %s)",
		Cause:  "The host, its network or its peer is down. Its pods are [replaced](fencing.md)",
		Fix:    "Start it, or [remove it](node-maintenance.md#remove-a-failed-node)",
		Topic:  "peers", CoveredBy: []*Alert{AlertPeerLost},
	})
	TooOld = problem(Problem{
		Phrase: "is refused for its version",
		Text:   "%s is refused for its version, %s (install %s on its host, and reboot it)",
		Cause:  "The peer is [older than the last release](upgrades.md#skip-a-release). The others treat it as down",
		Fix:    "Stop its peer, install the version of the other peers, and reboot the host",
		Topic:  "peers",
	})
	Crashes = problem(Problem{
		Phrase: "crashes at each start",
		Text:   "%s crashes at each start, %d times so far, and says: %s (fix that on its host; full log: journalctl -u peer -n 50)",
		Cause:  "The peer's process is [down on a live host](upgrades.md#restart-a-peer)",
		Fix:    "If it lasts, see [A peer exits](#a-peer-exits-or-does-not-start)",
		Topic:  "peers", CoveredBy: []*Alert{AlertPeerLost},
	})
	Exited = problem(Problem{
		Phrase: "has exited with an error",
		Text:   "%s has exited with an error: %s (full log on its host: journalctl -u peer -n 50)",
		Cause:  "The peer's process is [down on a live host](upgrades.md#restart-a-peer)",
		Fix:    "If it lasts, see [A peer exits](#a-peer-exits-or-does-not-start)",
		Topic:  "peers", CoveredBy: []*Alert{AlertPeerLost},
	})
	DiskFailed = problem(Problem{
		Phrase: "is down because its disk has failed",
		Text:   "%s is down because its disk has failed: %s (see dmesg on its host; repair or replace the disk, then start the peer)",
		Cause:  "Writes to the data directory fail, or it is read-only. The node's pods move without a grace period",
		Fix:    "Read `dmesg` there. Repair the disk and start the peer, or [replace the host](node-maintenance.md#replace-a-host)",
		Topic:  "peers", CoveredBy: []*Alert{AlertPeerLost},
	})
	Rebooting = problem(Problem{
		Phrase: "is rebooting",
		Text:   "%s is rebooting, and keeps its replicas until %s",
		Cause:  "A planned reboot is in progress, so the node's replicas are not replaced yet",
		Fix:    "Wait. If the node does not return, check its console",
		Topic:  "peers", CoveredBy: []*Alert{AlertPeerLost},
	})
	NodeFailed = problem(Problem{
		Phrase: "is up, but has failed",
		Text:   "%s is up, but has failed: %s (for the fix: peer why node/%[1]s)",
		Cause:  "Its peer responds, but its disk, tunnel or a helper process does not work. Its pods move",
		Fix:    "See [the causes](node-health.md#causes)",
		Topic:  "nodes", CoveredBy: []*Alert{AlertNodeUnhealthy},
	})
	Evictions = problem(Problem{
		Phrase: "evictions from them wait",
		Text:   "%s",
		Cause:  "[Mass-eviction protection](concepts.md) is active",
		Fix:    "Repair the network, or start or delete the nodes",
		Topic:  "evictions",
	})
)

// Problems of a cluster's settings.
var (
	CAEnds = problem(Problem{
		Phrase: "the cluster's CA expires on",
		Text:   "the cluster's CA expires on %s (replace it: peer rotate ca)",
		Cause:  "Less than 90 days are left",
		Fix:    "[`sudo peer rotate ca`](key-rotation.md#rotate-a-key)",
		Topic:  "CA", CoveredBy: []*Alert{AlertOwnEnds},
	})
	Access = problem(Problem{
		Phrase: "is invalid, the previous configuration still applies",
		Text:   "%s is invalid, the previous configuration still applies: %s",
		Cause:  "An [authentication setting](authentication.md) is wrong",
		Fix:    "Correct the named object",
		Topic:  "authentication", Manual: "authentication",
	})
	IssuerRefused = problem(Problem{
		Phrase: "tokens of an issuer are refused",
		Text:   "tokens of an issuer are refused: %s",
		Cause:  "The OIDC issuer has not responded",
		Fix:    "Check that this node reaches the issuer",
		Topic:  "authentication", Manual: "authentication",
	})
	NoAPIHolder = problem(Problem{
		Phrase: "no node announces the API address",
		Text:   "no node announces the API address %s (the peers' logs have the reason)",
		Cause:  "No live node is on its segment, as after a restore elsewhere",
		Fix:    "Change or turn off `api-address`",
		Topic:  "API address", Manual: "cluster-access#floating-ip-address",
	})
)

// Problems of the isolation of guests.
var (
	GuestKnowsKeys = problem(Problem{
		Phrase: "still knows the cluster's keys",
		Text:   "guest %s still knows the cluster's keys (rotate them: peer set-trust %[1]s guest --yes)",
		Cause:  "A [change of trust](key-rotation.md#change-a-peers-trust) was interrupted",
		Fix:    "`sudo peer set-trust NAME guest --yes`",
		Topic:  "guests", Manual: "guests",
	})
)

// Problems of the registry.
var (
	SingleBlobs = problem(Problem{
		Phrase: "have no second replica",
		Text:   "%d blobs of the registry have no second replica: %s",
		Cause:  "The [registry's](cluster-registry.md#failures) other hosts are down or full",
		Fix:    "Start or add a node, or free disk space",
		Topic:  "registry", Manual: "cluster-registry#failures",
	})
	LostImages = problem(Problem{
		Phrase: "no reachable host has the content of",
		Text:   "no reachable host has the content of %s (start the missing nodes; otherwise push these images again, or delete them)",
		Cause:  "All hosts with one of their layers are down, or the cluster was restored",
		Fix: "Start the nodes, run `peer backup restore-volume --all`, push the images again, or [delete " +
			"them](cluster-registry.md#list-and-delete-images)",
		Topic: "registry", Manual: "cluster-registry#failures",
	})
)
