// Package node runs this host as a Kubernetes Node: its containers, its network and the pods bound to it.
//
//	store ──▶ follower ──▶ dispatcher ─▶ agent (runtime/pods) ──▶ containers, podNetwork, volumes
//	leaders ─▶ Reserve ──▶ ledger ──────▲      │ findings
//	API ◀─────────────────────────────── reports, status
//
// [Open] builds the parts from the bottom up (open.go): container runtime and network, pod resources, the agent, and the loops beside it. No field
// is set after construction; lower parts notify upper parts through signals and queues. [Node.Run] runs the loops:
//
//   - follower (follower.go) watches the pods of all shards, and confirms with a quorum which are bound to this node.
//   - bindings (bindings.go) holds those pods. A pod that must not run twice waits until its shard's bindings are verified. The dispatcher
//     (dispatcher.go) passes pods to the agent and the ledger.
//   - staticPods (static.go) runs pods from local files, and mirrors them in the API.
//   - status (status.go) keeps the Node object up to date.
//   - images (images.go) garbage-collects images, and evictor (evictor.go) evicts pods under node pressure.
//   - provisioner (provisioner.go) creates and deletes local volumes.
//
// On a guest the store is the feeder's stream, the API is the feeder's, and everything else is an RPC to the feeder (guest.go). The objects
// that its pods refer to are cached for the time without a feeder (lastread.go).
//
// Package heartbeat renews the lease, and fences and unfences this node ([Node.Fence], [Node.Unfence]). Containers, interfaces and rules outlive the
// process, so Open adopts them.
package node
