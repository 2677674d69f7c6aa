// Package whatif forecasts the effect of a drain, a node or zone failure, or a rolling upgrade on a real cluster. It runs sim/model from a
// snapshot of the cluster's nodes, pods, claims, disruption budgets and shards.
package whatif

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/spelling"
	"shoal/sim/model"
)

// Forms lists the supported questions.
const Forms = `"drain NODE", "crash NODE", "lose zone ZONE" or "upgrade"`

// restartTime is the assumed downtime of a peer during its upgrade.
const restartTime = 2 * time.Second

// faultOf parses a question about these nodes. Node names are separated by commas or spaces.
func faultOf(question string, nodes map[string]*corev1.Node) (f model.Fault, targets []string, err error) {
	words := strings.Fields(strings.ReplaceAll(question, ",", " "))
	f.At = model.LiveBegins
	if len(words) > 0 {
		f.Kind = map[string]model.FaultKind{
			"drain": model.Drain, "crash": model.Crash, "lose": model.Crash, "upgrade": model.Upgrade,
		}[strings.ToLower(words[0])]
	}
	switch {
	case f.Kind == model.Upgrade && len(words) == 1:
		f.Target, f.By = "all", restartTime
		return f, nil, nil
	case f.Kind == "" || f.Kind == model.Upgrade || len(words) == 1:
		return f, nil, fmt.Errorf("%q cannot be simulated: use %s", question, Forms)
	case len(words) == 3 && strings.EqualFold(words[1], "zone"):
		targets, err = zone(words[2], nodes)
	default:
		targets, err = named(words[1:], nodes)
	}
	f.Target = strings.Join(targets, ",") + "," // the trailing comma keeps a node name such as "all" from being read as a keyword
	return f, targets, err
}

func named(words []string, nodes map[string]*corev1.Node) (names []string, err error) {
	for _, word := range words {
		name := strings.TrimPrefix(strings.ToLower(word), "node/")
		if nodes[name] == nil {
			return nil, missing("node", word, slices.Sorted(maps.Keys(nodes)))
		}
		names = append(names, name)
	}
	return slices.Compact(slices.Sorted(slices.Values(names))), nil
}

func zone(wanted string, nodes map[string]*corev1.Node) (names []string, err error) {
	zones := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		if zone := nodes[name].Labels[corev1.LabelTopologyZone]; strings.EqualFold(zone, wanted) {
			names = append(names, name)
		} else if zone != "" {
			zones[zone] = true
		}
	}
	if len(names) == 0 {
		return nil, missing("zone", wanted, slices.Sorted(maps.Keys(zones)))
	}
	return names, nil
}

func missing(what, name string, known []string) error {
	if meant := spelling.Nearest(name, known); meant != "" {
		return fmt.Errorf("the cluster has no %s %q; did you mean %q?", what, name, meant)
	}
	return fmt.Errorf("the cluster has no %s %q", what, name)
}
