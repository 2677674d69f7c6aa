// Package containerd implements engine.Engine on a host: sandboxes, containers, images and streams through containerd.
//
// # State
//
// containerd stores the content and snapshots of images and containers. Small files in Config.StateDir hold the rest: each sandbox's
// namespaces (bind-mounted files) and /dev/shm, and each container's OCI bundle, origin, start time and exit status. Like the
// containers, they do not survive a reboot.
//
// # Process lifetimes
//
// Containers are children of a shim that all pods share, and that the engine calls directly (package shimapi). They survive the death of the peer,
// of containerd and of either process of the shim: Open adopts them, and the shim records exits that happened meanwhile. Containers of a third-party
// shim and of the system's containerd are containerd's tasks instead.
//
// Pods that must never run twice (SandboxSpec.Identity) are the exception: when the peer stops calling Renewed because it lost its lease or died,
// the daemon freezes or kills their processes. Package fence describes how, and its limits.
//
// The daemon (StartDaemon) and the shim are separate binaries; see runtime/containerd/embedded and runtime/containerd/daemon.
package containerd
