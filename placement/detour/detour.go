// Package detour stores the failed links that the nodes report, and chooses a third node to carry the traffic of each link that is down. It is pure.
//
// WireGuard accepts a pod's packets from only one peer, so both ends must use the same relay. That is why the meta leader chooses it.
package detour

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/nodehealth"
	"shoal/placement"
)

// maxChanges bounds the writes of one plan, for when a firewall separates two halves of a large cluster.
const maxChanges = 16

// Input is what the meta leader knows.
type Input struct {
	View    *placement.View
	Reports map[string]nodehealth.Report
	// Relays returns the names of the live full peers that are not behind NAT. It is called only if a link is down.
	Relays func() []string
	// Act is the setting avoid-unhealthy-nodes.
	Act bool
	Now time.Time
}

// pair names a link, the same from both ends.
type pair [2]string

func pairOf(a, b string) pair { return pair{min(a, b), max(a, b)} }

// Plan returns the changes of the Nodes' annotations.
func Plan(in Input) (changes []placement.Change) {
	links := map[string][]nodehealth.Link{}
	for _, node := range in.View.Slots() {
		if _, stored := node.Object.Annotations[nodehealth.LinksAnnotation]; stored || len(in.Reports[node.Name].Links) > 0 {
			links[node.Name] = in.failedLinks(node)
		}
	}
	names := slices.Sorted(maps.Keys(links))
	in.route(names, links)
	for _, name := range names {
		node, _ := in.View.Node(name)
		if want := annotated(node.Object, links[name]); want != nil && len(changes) < maxChanges {
			changes = append(changes, placement.Updating(placement.Update, node.Object, want))
		}
	}
	return changes
}

// failedLinks returns the links that a Node should list. A node without a record, as during a restart or an election, keeps those that it has.
func (in Input) failedLinks(node *placement.Node) (links []nodehealth.Link) {
	if !in.carriesPackets(node.Name) {
		return nil
	}
	report, reporting := in.Reports[node.Name]
	stored := nodehealth.LinksOf(node.Object)
	if !reporting {
		return slices.DeleteFunc(stored, func(l nodehealth.Link) bool { return !in.carriesPackets(l.Node) })
	}
	for _, other := range slices.Sorted(maps.Keys(report.Links)) {
		fault := report.Links[other]
		known := fault == nodehealth.LinkDown || fault == nodehealth.LinkDropsLarge
		if !known || other == node.Name || !in.carriesPackets(other) || len(links) == nodehealth.MaxLinks {
			continue
		}
		_, otherReports := in.Reports[other]
		if at := slices.IndexFunc(stored, func(l nodehealth.Link) bool { return l.Node == other && l.Fault == fault }); at >= 0 {
			links = append(links, stored[at])
		} else if otherReports { // a silent node may be dead, and not marked lost yet
			links = append(links, nodehealth.Link{Node: other, Fault: fault, Since: in.Now.UTC().Truncate(time.Second)})
		}
	}
	return links
}

// carriesPackets is false for a node whose own state explains why its links fail. A userspace tunnel runs in the runtime's process.
func (in Input) carriesPackets(name string) bool {
	node, known := in.View.Node(name)
	symptoms := in.Reports[name].Symptoms
	return known && node.Object != nil && !node.Lost() &&
		symptoms[nodehealth.TunnelDown] < nodehealth.Serious && symptoms[nodehealth.RuntimeUnresponsive] < nodehealth.Warning
}

// route sets Via or Held of each link that is down. A link that drops large packets gets no detour: only a handshake shows that a link without
// traffic works again, and a handshake is small.
func (in Input) route(names []string, links map[string][]nodehealth.Link) {
	failed := map[pair]bool{}
	before := map[pair]string{}
	for _, name := range names {
		for _, link := range links[name] {
			failed[pairOf(name, link.Node)] = true
			if link.Via != "" {
				before[pairOf(name, link.Node)] = link.Via
			}
		}
	}
	if len(failed) == 0 {
		return
	}
	relays, held := in.relays()
	for _, name := range names {
		for i := range links[name] {
			link := &links[name][i]
			if link.Fault != nodehealth.LinkDown {
				continue
			}
			link.Via = choose(pairOf(name, link.Node), before, relays, failed)
			link.Held = ""
			if link.Via == "" {
				link.Held = held
			}
		}
	}
}

// relays returns the possible relays, the healthy ones first, and the reason for a link that gets none.
func (in Input) relays() ([]string, nodehealth.Held) {
	if !in.Act {
		return nil, nodehealth.HeldBySetting
	}
	var healthy, others []string
	for _, name := range slices.Sorted(slices.Values(in.Relays())) {
		switch node, _ := in.View.Node(name); {
		case !in.carriesPackets(name):
		case nodehealth.StateOf(node.Object) == "":
			healthy = append(healthy, name)
		default:
			others = append(others, name)
		}
	}
	return append(healthy, others...), nodehealth.HeldByNoRelay
}

// choose returns a relay whose own links to both ends work, so no detour is part of another. It keeps the previous relay if it can.
func choose(link pair, before map[pair]string, relays []string, failed map[pair]bool) string {
	if slices.Contains(relays, before[link]) {
		relays = append([]string{before[link]}, relays...)
	}
	for _, relay := range relays {
		if relay != link[0] && relay != link[1] && !failed[pairOf(relay, link[0])] && !failed[pairOf(relay, link[1])] {
			return relay
		}
	}
	return ""
}

// annotated returns a copy of the Node that lists the links, or nil if the Node does already.
func annotated(seen *corev1.Node, links []nodehealth.Link) *corev1.Node {
	text, _ := json.Marshal(links) // strings and a time from JSON or from the clock
	if stored, found := seen.Annotations[nodehealth.LinksAnnotation]; len(links) > 0 && stored == string(text) || len(links) == 0 && !found {
		return nil
	}
	want := seen.DeepCopy()
	delete(want.Annotations, nodehealth.LinksAnnotation)
	if len(links) > 0 {
		metav1.SetMetaDataAnnotation(&want.ObjectMeta, nodehealth.LinksAnnotation, string(text))
	}
	return want
}
