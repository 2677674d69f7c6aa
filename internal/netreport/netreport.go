// Package netreport is the result of the pod network check: what `peer check-network` prints, and what a node reports in its status.
// `peer check-pods` has a result of the same form, with a probe for each step.
package netreport

import (
	"slices"
	"strings"
)

// Condition is the type of the Node condition that a node has while its check fails. NetworkUnavailable would taint the node, and a cluster that
// works in part could then start no pod at all.
const Condition = "PodNetworkProblem"

// Outcome is the result of a probe, or of all probes of a node.
type Outcome string

// The outcomes. Skipped means that nothing is known, for a reason that is not a fault of the node's pod network.
const (
	Passed  Outcome = "passed"
	Failed  Outcome = "failed"
	Skipped Outcome = "skipped"
)

// The names of the probes.
const (
	Sandbox       = "sandbox"
	DNSOverUDP    = "dns-udp"
	DNSOverTCP    = "dns-tcp"
	API           = "api"
	Service       = "service"
	PublishedPort = "published-port"
	Gateway       = "gateway"
	HostToPod     = "host-to-pod"
	// PodIPv6 is only reported if it fails.
	PodIPv6 = "pod-ipv6"
	// A probe of another node is named after the step that failed. OtherNode is also the name of one that passed or was skipped.
	OtherNode = "other-node"
	Tunnel    = "tunnel"
	MTU       = "mtu"
)

// Probe is the test of one path.
type Probe struct {
	Name string `json:"name"`
	// Target is an address, or the name of another node.
	Target  string  `json:"target,omitempty"`
	Outcome Outcome `json:"outcome"`
	// Detail is the error of a failed probe, or the reason for skipping it.
	Detail string `json:"detail,omitempty"`
	// Problem and Fix are set if the probe failed. They are the same in every run, so that a Node is not written again.
	Problem string `json:"problem,omitempty"`
	Fix     string `json:"fix,omitempty"`
}

// Node is the result of one node.
type Node struct {
	Name    string  `json:"name"`
	Outcome Outcome `json:"outcome"`
	// Detail says why there are no probes.
	Detail string `json:"detail,omitempty"`
	// MTU is that of the node's pods.
	MTU    int     `json:"mtu,omitempty"`
	Probes []Probe `json:"probes,omitempty"`
}

// Of is the result of a node with these probes.
func Of(name string, probes []Probe) Node {
	node := Node{Name: name, Outcome: Passed, Probes: probes}
	if len(node.Failures()) > 0 {
		node.Outcome = Failed
	}
	return node
}

// Failures are the probes that failed.
func (n Node) Failures() []Probe {
	return slices.DeleteFunc(slices.Clone(n.Probes), func(p Probe) bool { return p.Outcome != Failed })
}

// Message describes a failed node in one line.
func (n Node) Message() string {
	if len(n.Probes) == 0 {
		return n.Detail
	}
	return Message(n.Failures())
}

const fixSeparator = ". To fix: "

// Message describes failed probes and their fixes in one line. It is empty without failures.
func Message(failures []Probe) string {
	var problems, fixes []string
	for _, probe := range failures {
		if !slices.Contains(problems, probe.Problem) {
			problems = append(problems, probe.Problem)
		}
		if !slices.Contains(fixes, probe.Fix) {
			fixes = append(fixes, probe.Fix)
		}
	}
	if len(problems) == 0 {
		return ""
	}
	return strings.Join(problems, "; ") + fixSeparator + strings.Join(fixes, "; ")
}

// Split returns the two parts of a Message.
func Split(message string) (problems, fixes string) {
	problems, fixes, _ = strings.Cut(message, fixSeparator)
	return problems, fixes
}
