package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/order"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/guest"
	"shoal/peer/health/alerts"
	"shoal/placement"
	"shoal/runtime/stats"
)

// Overview is the cluster's health and what runs where.
type Overview struct {
	// User is who asked, and Peer is the peer that answers.
	User string `json:"user"`
	Peer string `json:"peer"`
	// Headline and Lead are a summary in two sentences.
	Headline string `json:"headline"`
	Lead     string `json:"lead"`
	// Notices say which parts of the answer may be out of date.
	Notices []string `json:"notices"`
	Stale   *Stale   `json:"stale,omitempty"`
	// Needs are the problems, grouped by root cause and ranked.
	Needs     []Need     `json:"needs"`
	Hosts     []Host     `json:"hosts"`
	Workloads []Workload `json:"workloads"`
}

// Need is a problem as the web UI shows it. The fields are those of [alerts.Condition].
type Need struct {
	Severity      Severity  `json:"sign"`
	Title         string    `json:"title"`
	Cause         string    `json:"cause,omitempty"`
	Step          string    `json:"step,omitempty"`
	About         Ref       `json:"about,omitzero"`
	Alert         string    `json:"alert"`
	Level         string    `json:"severity"`
	Reason        string    `json:"reason,omitempty"`
	Fix           Ref       `json:"fix,omitzero"`
	Since         time.Time `json:"since,omitzero"`
	SilencedUntil time.Time `json:"silencedUntil,omitzero"`
	Effects       []Need    `json:"effects,omitempty"`
	// Manual is the section of the manual about the problem, as TOPIC#ANCHOR.
	Manual string `json:"manual"`
}

func needOf(c alerts.Condition) Need {
	return Need{
		Severity: signOf(c), Title: c.Summary, Cause: c.Detail, Step: c.Step, About: Ref(c.About), Alert: c.Alert, Level: c.Severity,
		Reason: c.Reason, Fix: Ref(c.Fix), Since: c.Since, SilencedUntil: c.SilencedUntil, Manual: sectionOf(c),
	}
}

// Host is a node. A user who may not list nodes gets only the names that pods reveal.
type Host struct {
	Name     string   `json:"name"`
	Zone     string   `json:"zone,omitempty"`
	Address  string   `json:"address,omitempty"`
	Severity Severity `json:"sign"`
	State    string   `json:"state,omitempty"`
	// Cordoned is separate because State names only the worst condition.
	Cordoned bool `json:"cordoned,omitempty"`
	Guest    bool `json:"guest,omitempty"`
	// CPU is in thousandths of a core, and Memory in bytes.
	CPU    *Room `json:"cpu,omitempty"`
	Memory *Room `json:"memory,omitempty"`
	// Leads and Holds are shards.
	Leads []uint64 `json:"leads,omitempty"`
	Holds []uint64 `json:"holds,omitempty"`
}

// Room is the allocatable, requested and used amount of a resource. Unknown values are 0.
type Room struct {
	Total    int64 `json:"total"`
	Promised int64 `json:"promised"`
	Used     int64 `json:"used"`
}

// Workload is a workload with the placement of its pods.
type Workload struct {
	Ref
	Severity Severity `json:"sign"`
	Ready    int      `json:"ready"`
	Wanted   int      `json:"wanted"`
	// Idle is "stopped" or "exited" for a workload that wants no pods for one of these reasons.
	Idle string `json:"idle,omitempty"`
	// On counts its pods by host, "" for none, and by sign.
	On map[string]map[Severity]int `json:"on"`
	// At are its working external addresses.
	At []string `json:"at,omitempty"`
}

// Beside is the part of an overview that is not in any object, as far as the user may see it.
type Beside struct {
	Usage  map[string]stats.Use
	Shards []Shard
}

// Shard is a shard with the names of its peers.
type Shard struct {
	ID     uint64   `json:"id"`
	Leader string   `json:"leader,omitempty"`
	Voters []string `json:"voters"`
}

// Overview summarises the snapshot.
func (p *Snapshot) Overview(beside Beside) *Overview {
	o := &Overview{Notices: []string{}, Stale: p.Stale, Needs: []Need{}, Workloads: []Workload{}, Hosts: p.hosts(beside)}
	if p.Stale != nil {
		o.Notices = append(o.Notices, p.Stale.Message)
	}
	if p.Partial {
		o.Notices = append(o.Notices, "Part of the cluster cannot be read from this peer: some namespaces are missing.")
	}
	problems, signs := p.Problems(), map[Ref]Severity{}
	for _, c := range problems {
		if about := Ref(c.About); c.Severity != alerts.Info {
			signs[about] = signOf(c)
		}
	}
	for _, g := range alerts.Fold(problems) {
		need := needOf(g.Condition)
		for _, effect := range g.Effects {
			need.Effects = append(need.Effects, needOf(effect))
		}
		o.Needs = append(o.Needs, need)
	}
	addresses := p.addresses()
	ready, wanted := 0, 0
	for _, w := range p.workloads {
		row := p.describe(w)
		row.At, row.Severity = addresses[w.Ref], cmp.Or(signs[w.Ref], row.Severity)
		o.Workloads = append(o.Workloads, row)
		ready, wanted = ready+min(row.Ready, row.Wanted), wanted+row.Wanted
	}
	o.Headline, o.Lead = p.headline(o), p.lead(ready, wanted)
	return o
}

// tense chooses between the wording for the present and for history.
func (p *Snapshot) tense(now, past string) string {
	if p.Historical {
		return past
	}
	return now
}

func (p *Snapshot) headline(o *Overview) string {
	problems := len(slices.DeleteFunc(slices.Clone(o.Needs), func(n Need) bool { return n.Level == alerts.Info }))
	switch {
	case problems > 0:
		return count(problems, "problem") + " " + p.tense(verb(problems, "needs", "need"), "needed") + " attention."
	case p.Stale != nil || p.Partial:
		return "The state of the cluster is unknown."
	case len(o.Needs) > 0:
		return count(len(o.Needs), "warning") + " to review."
	case len(o.Workloads) == 0 && p.may(Pods, ""):
		return p.tense("No workloads yet.", "No workloads.")
	case len(o.Workloads) == 0:
		return "No workloads that you may list."
	case slices.ContainsFunc(o.Workloads, func(w Workload) bool { return w.Ready < w.Wanted }):
		return p.tense("Pods are starting.", "Pods were starting.")
	}
	return "No problems found."
}

func (p *Snapshot) lead(ready, wanted int) string {
	pods := fmt.Sprintf("%d of %s %s ready", ready, count(wanted, "pod"), p.tense(verb(wanted, "is", "are"), verb(wanted, "was", "were")))
	if !p.may(Pods, "") || !p.may(Nodes, "") {
		return pods + ". You see only what your permissions let you list."
	}
	up := 0
	for name := range p.nodes {
		if !p.unreachable(name) {
			up++
		}
	}
	if wanted > 0 {
		return pods + ", on " + count(up, "node") + "."
	}
	if up < 3 {
		return count(up, "node") + ". With three, the cluster tolerates the failure of any one."
	}
	return count(up, "node") + p.tense(" are", " were") + " ready."
}

// describe is a workload's row.
func (p *Snapshot) describe(w *workload) Workload {
	row := Workload{Ref: w.Ref, Severity: Well, On: map[string]map[Severity]int{}}
	row.Ready, row.Wanted = p.tally(w)
	switch {
	case row.Wanted > 0:
	case w.wanted == 0 && w.labels[composepod.ProjectLabel] != "":
		row.Idle = "stopped"
	case w.wanted != 0 && p.completed(w) > 0:
		row.Idle = "exited"
		row.Severity = Done
	case w.wanted < 0:
		row.Severity = Done
	}
	for _, pod := range w.pods {
		if placement.Finished(pod) && w.Kind != placement.KindPod { // the owner replaces the pod, or reports the failure itself
			continue
		}
		if exits.IsTombstone(pod) { // it is on no node, and waits for none
			continue
		}
		node := pod.Spec.NodeName
		if row.On[node] == nil {
			row.On[node] = map[Severity]int{}
		}
		row.On[node][p.diagnose(pod).sign]++
	}
	return row
}

func (p *Snapshot) hosts(beside Beside) []Host {
	promised := map[string]placement.Resources{}
	hosts := []Host{}
	p.indexed()
	for _, pod := range all[*corev1.Pod](p.content) {
		name := pod.Spec.NodeName
		if name == "" || placement.Finished(pod) {
			continue
		}
		if _, seen := promised[name]; !seen && p.nodes[name] == nil {
			hosts = append(hosts, Host{Name: name, Severity: Well})
			if p.unreachable(name) {
				hosts[len(hosts)-1] = Host{Name: name, Severity: Away, State: "is unreachable"}
			}
		}
		promised[name] = promised[name].Plus(placement.Requests(pod))
	}
	if !p.may(Pods, "") {
		clear(promised) // a partial sum would mislead
	}
	for name, node := range p.nodes {
		has, used := placement.ResourcesOf(node.Status.Allocatable), beside.Usage[name].Node
		host := Host{
			Name: name, Zone: node.Labels[corev1.LabelTopologyZone], Address: cmp.Or(placement.NodeAddresses(node)...),
			CPU:    &Room{has.MilliCPU, promised[name].MilliCPU, int64(used.CPU / 1e6)},
			Memory: &Room{has.Memory, promised[name].Memory, int64(used.Memory)},
		}
		host.Severity, host.State, _ = p.stateOf(node)
		host.Cordoned, host.Guest = node.Spec.Unschedulable, guest.Is(node)
		for _, shard := range beside.Shards {
			if shard.Leader == name {
				host.Leads = append(host.Leads, shard.ID)
			}
			if slices.Contains(shard.Voters, name) {
				host.Holds = append(host.Holds, shard.ID)
			}
		}
		hosts = append(hosts, host)
	}
	order.Distinct(hosts, func(a, b *Host) int {
		return cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name))
	})
	return hosts
}
