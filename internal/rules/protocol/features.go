package protocol

import "slices"

// Feature is a command or a behavior that needs all peers at a level. A request that only the responding peer must understand needs no entry:
// an older peer refuses it.
type Feature struct {
	// Name is how messages and the manual call the feature.
	Name  string
	Needs Level
	// Page describes the feature. It is a link relative to docs/.
	Page string
	// Otherwise says what happens while a peer is older. It completes "a version before … runs on peer-2, so …".
	Otherwise string
	// Exposes is set if an older peer grants access that the feature denies. The manual highlights that.
	Exposes bool
}

// features has the declarations. Declare a feature in this file, with the constant of the release that introduces it:
//
//	var Example = declare(Feature{Name: "example", Needs: V08, Page: "example.md", Otherwise: "the command is refused"})
//
// A test fails once [Oldest] has reached that level. Then delete the declaration and its checks.
var features []Feature

func declare(f Feature) Feature {
	features = append(features, f)
	return f
}

// Features returns all declarations.
func Features() []Feature { return slices.Clone(features) }

// Setting returns the feature of a setting that older peers ignore.
func Setting(name string, needs Level) Feature {
	return Feature{Name: name, Needs: needs, Page: "settings.md", Otherwise: "older peers ignore the setting"}
}

// FinalExits keeps a service that has exited for good from running again when its pod leaves its node.
var FinalExits = declare(Feature{
	Name: "final exits", Needs: V08, Page: "compose-reference.md#services-that-exit",
	Otherwise: "a service that has exited may run again after a reboot, a drain or the loss of its node",
})

// ReplicaClaims gives each replica of a Compose service the claims of its predecessor.
var ReplicaClaims = declare(Feature{
	Name: "volumes of replicas", Needs: V08, Page: "compose-volumes-reference.md#volumes-of-replicas",
	Otherwise: "a new pod may get a temporary volume in place of its claim, whose data stays",
})

// KeptByDefault has the defaults that keep data after a mistake. Each peer applies its own defaults, so nothing checks the level.
var KeptByDefault = declare(Feature{Name: "the defaults of keep-deleted and backup-retention", Needs: V08, Page: "settings.md",
	Otherwise: "an older peer may delete volumes and backups as before, unless `peer set` has stored both settings"})

// ExactPlans covers the peer that serves a request, and the leader that rolls a release back.
var ExactPlans = declare(Feature{Name: "exact plans, and undo of stored variables", Needs: V08, Page: "releases.md",
	Otherwise: "an older peer checks a plan only against the latest revision, and its undo and rollback leave the stored variables"})

// OnlyWriters covers the updates and the fencing of a Deployment's only replica.
var OnlyWriters = declare(Feature{
	Name: "one writer", Needs: V08, Page: "releases-reference.md#writers-of-a-volume",
	Otherwise: "a single replica may still run beside its successor, in a rolling update or on shared storage during a partition",
})

// DataNodes keeps a pod on the node that has its host paths.
var DataNodes = declare(Feature{
	Name: "pods stay with their host paths", Needs: V08, Page: "storage-reference.md#host-paths",
	Otherwise: "a pod whose template names no node may still be replaced on another one",
})
