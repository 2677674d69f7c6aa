// Package nodehealth defines a node's health record, and the verdict on it as a Node stores it.
//
//	peer/health/probes ──Report──▶ lease renewal ──▶ placement/outlier ──Verdict──▶ Node
//
// docs/design/health.md has the design.
package nodehealth

import "maps"

// Cause is one way in which a host can be unhealthy. It is the reason of the Node's [Condition].
type Cause string

// The causes.
const (
	DiskFailed          Cause = "DiskFailed"
	DiskStalled         Cause = "DiskStalled"
	NoFileDescriptors   Cause = "NoFileDescriptors"
	RuntimeUnresponsive Cause = "RuntimeUnresponsive"
	VolumesUnresponsive Cause = "VolumeServerUnresponsive"
	TunnelDown          Cause = "TunnelDown"
	PacketLoss          Cause = "PacketLoss"
	DiskSlow            Cause = "DiskSlow"
	GatewayUnresponsive Cause = "GatewayUnresponsive"
	PodStartsFail       Cause = "PodStartsFail"
)

// Causes lists each cause before those that can be its effects. Other causes, as from a newer release, are ignored.
var Causes = []Cause{
	DiskFailed, DiskStalled, NoFileDescriptors, RuntimeUnresponsive, VolumesUnresponsive, TunnelDown, PacketLoss, DiskSlow, GatewayUnresponsive,
	PodStartsFail,
}

const (
	checkDisk = "Check the node's disk and the kernel's log (dmesg)."
	checkLog  = "Look for the reason in the peer's log on that node (journalctl -u peer), or reboot the node."
)

var texts = map[Cause]struct{ symptom, fix string }{
	DiskFailed:          {"its disk fails writes", checkDisk},
	DiskStalled:         {"its disk does not respond", checkDisk},
	NoFileDescriptors:   {"its peer has run out of file descriptors", "Raise LimitNOFILE or fs.file-max on that node, and restart its peer."},
	RuntimeUnresponsive: {"its container runtime does not respond", checkLog},
	VolumesUnresponsive: {"its volume server does not respond", checkLog},
	TunnelDown: {
		"its tunnel to the other nodes carries no packets", "Allow UDP 51820 between the nodes, in the firewalls of the hosts and of the provider.",
	},
	PacketLoss:          {"it loses packets to the other nodes", "Check the node's network interface and link."},
	DiskSlow:            {"its disk is slow, although it is not busy", checkDisk},
	GatewayUnresponsive: {"its gateway does not respond", checkLog},
	PodStartsFail:       {"it cannot start pods", "The FailedCreatePodSandBox events of its pods have the error."},
}

// Symptom is a clause about the node, or "" for an unknown cause.
func (c Cause) Symptom() string { return texts[c].symptom }

// Fix is a sentence for the operator.
func (c Cause) Fix() string { return texts[c].fix }

// Level is how strongly a node shows a symptom. The values are sent between peers.
type Level uint8

// The levels. Zero means no symptom.
const (
	// Trace is not shown. It only keeps another node with the same symptom from counting as an outlier.
	Trace Level = iota + 1
	// Warning is shown, and never acted on.
	Warning
	// Serious makes an outlier [Degraded].
	Serious
	// Critical makes an outlier [Failed].
	Critical
)

// Report is a node's health record. The zero Report is that of a healthy node. A Report is never modified once it is shared.
type Report struct {
	Symptoms map[Cause]Level `json:"symptoms,omitempty"`
	// Links has the faults of the node's links, by the name of the node at the other end.
	Links map[string]LinkFault `json:"links,omitempty"`
	// Singletons means that fencing would stop a pod that is not being deleted. It is set only with a Critical symptom.
	Singletons bool `json:"singletons,omitempty"`
	Workload
}

// Workload is what the meta leader must know of a node's pods to judge whether a remedy helps.
type Workload struct {
	// Sole means that the node has the only pods of a Service. It is set only with a symptom of the network.
	Sole bool `json:"sole,omitempty"`
	// NewestPod is when the node's newest replica was created, in Unix seconds. It is set only with a Serious symptom.
	NewestPod int64 `json:"newestPod,omitempty"`
}

// Equal reports whether two records say the same.
func (r Report) Equal(other Report) bool {
	return r.Singletons == other.Singletons && r.Workload == other.Workload && maps.Equal(r.Symptoms, other.Symptoms) && maps.Equal(r.Links, other.Links)
}

// Worst returns the symptom with the highest level.
func (r Report) Worst() (cause Cause, level Level) {
	for _, c := range Causes {
		if r.Symptoms[c] > level {
			cause = c
			level = r.Symptoms[c]
		}
	}
	return cause, level
}
