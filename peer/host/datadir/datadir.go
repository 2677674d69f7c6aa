// Package datadir manages a peer's data directory: its layout, bootstrap markers, known peer addresses and free disk space.
package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"shoal/internal/atomicfile"
	"shoal/internal/rules/protocol"
	"shoal/peer/pki"
)

// Dir is the path of a data directory.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// Store is the directory of the peer's shard replicas.
func (d Dir) Store() string { return d.path("consensus") }

// Socket is the local admin socket.
func (d Dir) Socket() string { return d.path("peer.sock") }

// Kubeconfig is the administrator's kubeconfig, which the peer keeps up to date.
func (d Dir) Kubeconfig() string { return d.path("kubeconfig") }

// FirewallConsent is the file that `peer fix-firewall` creates. It belongs to the host, and remains after the peer has left its cluster.
func (d Dir) FirewallConsent() string { return d.path("fix-firewall") }

// PublicAddress holds the address at which `peer setup` reached this host through a 1:1 NAT.
func (d Dir) PublicAddress() string { return d.path("public-address") }

// Address holds the advertised address, if the host detected it automatically.
func (d Dir) Address() string { return d.path("address.json") }

// DirectPaths lists the peers behind NAT that this peer, also behind NAT, reaches without a relay.
func (d Dir) DirectPaths() string { return d.path("direct-paths.json") }

// AuditLog is the API's audit log.
func (d Dir) AuditLog() string { return d.path("audit.log") }

// History is the directory of the history archive of the peer's shards.
func (d Dir) History() string { return d.path("history") }

// Usage holds the resource usage of the node's pods over the last day.
func (d Dir) Usage() string { return filepath.Join(d.Node(), "usage") }

// Copies is the directory of this host's volume replicas.
func (d Dir) Copies() string { return d.path("copies") }

// LocalVolumes is the directory of the volumes of storage class local.
func (d Dir) LocalVolumes() string { return d.path("volumes") }

// HasLocalVolumes reports whether LocalVolumes has anything in it.
func (d Dir) HasLocalVolumes() bool {
	entries, _ := os.ReadDir(d.LocalVolumes()) // it does not exist before the first volume
	return len(entries) > 0
}

// Registry is the directory of this host's blobs of the cluster's registry.
func (d Dir) Registry() string { return d.path("registry") }

// Programs is the directory to which the peer extracts its embedded binaries.
func (d Dir) Programs() string { return d.path("bin") }

// ImportedImages records the images that were imported from the host's auto-deploy directory.
func (d Dir) ImportedImages() string { return filepath.Join(d.Node(), "imported.json") }

// Names caches the cluster's DNS names, for use while no peer can provide them.
func (d Dir) Names() string { return filepath.Join(d.Node(), "names") }

// APIEndpoint holds the API address and names, for a start without quorum and for `peer kubeconfig`.
func (d Dir) APIEndpoint() string { return filepath.Join(d.Node(), "api-endpoint.json") }

// Stream holds a guest's cache of the cluster state, for a start without a feeder.
func (d Dir) Stream() string { return filepath.Join(d.Node(), "stream") }

// LastKnown holds the Services, network policies and routes of each data shard, for a start while a shard cannot be read.
func (d Dir) LastKnown() string { return filepath.Join(d.Node(), "last-known") }

// GatewayContents holds the Secrets and ConfigMaps of those routes, encrypted.
func (d Dir) GatewayContents() string { return filepath.Join(d.Node(), "gateway-contents") }

// PullGrants holds which namespaces' images a guest's pods may use, for a start without a feeder.
func (d Dir) PullGrants() string { return filepath.Join(d.Node(), "pull-grants.json") }

// BackupIndexes describe the last backups of the node's local volumes.
func (d Dir) BackupIndexes() string { return filepath.Join(d.Node(), "backup-indexes") }

// Node has the state of the node and its pods.
func (d Dir) Node() string { return d.path("node") }

// Containerd is the root directory of the embedded containerd.
func (d Dir) Containerd() string { return d.path("containerd") }

// Make creates the directory if necessary, verifies that it accepts durable writes, and reserves space. It fails on a full or read-only disk.
func (d Dir) Make() error {
	// A Unix socket's path is limited to 107 bytes by the kernel.
	if path := d.Socket(); len(path) > 107 {
		return fmt.Errorf("the data directory's path %s is too long for a Unix socket inside it: choose a shorter --data-dir", d)
	}
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return fmt.Errorf("cannot create the data directory: %w", err)
	}
	if err := d.Probe(); err != nil {
		return err
	}
	return d.Reserve()
}

// Probe writes and syncs a temporary file.
func (d Dir) Probe() error {
	probe, err := os.CreateTemp(string(d), ".probe-*")
	if err != nil {
		return fmt.Errorf("the data directory cannot be written to: %w", err)
	}
	defer os.Remove(probe.Name())
	_, err = probe.Write(make([]byte, 4096))
	if err = errors.Join(err, probe.Sync(), probe.Close()); err != nil {
		return fmt.Errorf("the data directory cannot be written to: %w", err)
	}
	return nil
}

// HoldsStore reports whether the directory contains a store, with or without an identity.
func (d Dir) HoldsStore() bool {
	entries, err := os.ReadDir(d.Store())
	return err == nil && len(entries) > 0
}

// Forget removes the cluster's state from the directory after the peer has left. Images are kept, because the next cluster may use them.
func (d Dir) Forget() error {
	return errors.Join(d.Set(Left), pki.Forget(string(d)), removeAll(d.Store(), d.History(), d.Kubeconfig(), d.Node(), d.seeds(),
		d.path(incarnationFile), d.path(string(Founded)), d.path(string(Witness)), d.Registry(), d.usedToken(), d.Address(), d.DirectPaths(),
		d.level()))
}

// ForgetTrusted removes the data that only a full peer may hold. It does not touch the identity.
func (d Dir) ForgetTrusted() error {
	audit, _ := filepath.Glob(d.path("audit*.log*")) // the pattern is valid
	return removeAll(append(audit, d.Store(), d.History(), d.Kubeconfig(), d.Registry(), d.Copies(), d.Path(Founded), d.Usage(),
		d.path("kubectl-cache"), d.DirectPaths(), d.LastKnown(), d.GatewayContents())...)
}

func removeAll(paths ...string) (err error) {
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

func (d Dir) usedToken() string { return d.path("used-token") }

// UsedToken returns the ID of the token with which a guest last authenticated its cluster, or "" if there is none.
func (d Dir) UsedToken() string {
	id, _ := os.ReadFile(d.usedToken())
	return string(id)
}

// NoteUsedToken stores the ID that UsedToken returns. The ID is not secret.
func (d Dir) NoteUsedToken(id string) error {
	return atomicfile.Write(d.usedToken(), []byte(id), atomicfile.Durable)
}

func (d Dir) level() string { return d.path("level") }

// Level returns the newest protocol level with which a peer has started here, or 0 if none is recorded.
func (d Dir) Level() protocol.Level {
	text, _ := os.ReadFile(d.level())
	level, _ := strconv.ParseUint(string(text), 10, 8)
	return protocol.Level(level)
}

// NoteLevel stores the level that Level returns.
func (d Dir) NoteLevel(level protocol.Level) error {
	return atomicfile.Write(d.level(), []byte(strconv.Itoa(int(level))), atomicfile.Durable)
}

// Mark is the name of an empty marker file, which records a fact about the directory's peer.
type Mark string

// The markers.
const (
	Founded   Mark = "founded"   // the peer has initialized the store
	Witness   Mark = "witness"   // the peer joined as a witness, and remains one
	Restoring Mark = "restoring" // a backup is being restored here
	Moved     Mark = "moved"     // the directory was permanently moved to another machine
	Left      Mark = "left"      // the peer has left a cluster, and does not create a new one implicitly
	Removed   Mark = "removed"   // the peer was removed from its cluster
	Demoted   Mark = "demoted"   // the peer was demoted to a guest, and has yet to delete its keys and replicas
)

// SmallReserve marks a node whose default memory reserve is 100 MiB, whatever its capacity.
const SmallReserve Mark = "node/small-reserve"

// Path returns the path of a marker file.
func (d Dir) Path(mark Mark) string { return d.path(string(mark)) }

// Has reports whether a marker exists.
func (d Dir) Has(mark Mark) (bool, error) {
	_, err := os.Stat(d.path(string(mark)))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Set creates a marker.
func (d Dir) Set(mark Mark) error { return os.WriteFile(d.path(string(mark)), nil, 0o600) }

// Clear removes a marker, if it exists.
func (d Dir) Clear(mark Mark) error {
	if err := os.Remove(d.path(string(mark))); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d Dir) seeds() string { return d.path("peers.json") }

// Seeds are the addresses of the other peers as of the last run.
func (d Dir) Seeds() []string {
	text, err := os.ReadFile(d.seeds())
	if err != nil {
		return nil
	}
	var seeds []string
	if json.Unmarshal(text, &seeds) != nil {
		return nil // a torn file costs nothing but these hints
	}
	return seeds
}

// SaveSeeds stores the addresses of the other peers for the next start.
func (d Dir) SaveSeeds(seeds []string) error {
	text, err := json.Marshal(seeds)
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(d.seeds()); err == nil && string(old) == string(text) {
		return nil
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.Write(d.seeds(), text, atomicfile.Durable) // a peer without a replica of the meta shard has no other addresses
}
