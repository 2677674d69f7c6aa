// Package datadir manages a peer's data directory: its layout, bootstrap markers, known peer addresses and free disk space.
package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"shoal/internal/atomicfile"
	"shoal/peer/pki"
)

// Dir is the path of a data directory.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// Store is where the peer's replicas of the store live.
func (d Dir) Store() string { return d.path("consensus") }

// Socket is the one for local administration.
func (d Dir) Socket() string { return d.path("peer.sock") }

// Kubeconfig is the administrator's, which the peer keeps up to date.
func (d Dir) Kubeconfig() string { return d.path("kubeconfig") }

// FirewallConsent exists after `peer fix-firewall`. It belongs to the host, and outlasts the membership of a cluster.
func (d Dir) FirewallConsent() string { return d.path("fix-firewall") }

// PublicAddress has the address at which `peer setup` reached this host through a 1:1 NAT.
func (d Dir) PublicAddress() string { return d.path("public-address") }

// Address has the advertised address that the host has chosen itself.
func (d Dir) Address() string { return d.path("address.json") }

// DirectPaths has the peers behind NAT that this peer, also behind NAT, reaches without a relay.
func (d Dir) DirectPaths() string { return d.path("direct-paths.json") }

// AuditLog is where requests are written down.
func (d Dir) AuditLog() string { return d.path("audit.log") }

// History is where the past of the peer's shards lies.
func (d Dir) History() string { return d.path("history") }

// Usage is what the node's pods used over the last day.
func (d Dir) Usage() string { return filepath.Join(d.node(), "usage") }

// Copies is where the host's copies of replicated volumes lie.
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

// Programs is where the programs lie that the peer carries inside.
func (d Dir) Programs() string { return d.path("bin") }

// ImportedImages says which images came out of a directory of the host's.
func (d Dir) ImportedImages() string { return filepath.Join(d.node(), "imported.json") }

// Names are those of the cluster, for while no peer can be asked for them.
func (d Dir) Names() string { return filepath.Join(d.node(), "names") }

// APIEndpoint holds the API address and names, for a start without quorum and for `peer kubeconfig`.
func (d Dir) APIEndpoint() string { return filepath.Join(d.node(), "api-endpoint.json") }

// Stream holds what a guest knows of the cluster, for a start without a feeder.
func (d Dir) Stream() string { return filepath.Join(d.node(), "stream") }

// PullGrants holds which namespaces' images a guest's pods may use, for a start without a feeder.
func (d Dir) PullGrants() string { return filepath.Join(d.node(), "pull-grants.json") }

// BackupIndexes describe the last backups of the node's local volumes.
func (d Dir) BackupIndexes() string { return filepath.Join(d.node(), "backup-indexes") }

func (d Dir) node() string { return d.path("node") }

// Make makes the directory if need be and proves that it can be written to durably, which a full or read-only disk cannot.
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
	return d.reserve()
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

// HoldsStore reports whether there is a store, be it without an identity.
func (d Dir) HoldsStore() bool {
	entries, err := os.ReadDir(d.Store())
	return err == nil && len(entries) > 0
}

// Forget removes what ties the directory to a cluster, after the peer left it. Images stay: the next cluster may use them.
func (d Dir) Forget() error {
	return errors.Join(d.Set(Left), pki.Forget(string(d)), removeAll(d.Store(), d.History(), d.Kubeconfig(), d.node(), d.seeds(),
		d.path(incarnationFile), d.path(string(Founded)), d.path(string(Witness)), d.Registry(), d.usedToken(), d.Address(), d.DirectPaths()))
}

// ForgetTrusted removes what a guest must not have, except for the identity.
func (d Dir) ForgetTrusted() error {
	audit, _ := filepath.Glob(d.path("audit*.log*")) // the pattern is valid
	return removeAll(append(audit, d.Store(), d.History(), d.Kubeconfig(), d.Registry(), d.Copies(), d.Path(Founded), d.Usage(),
		d.path("kubectl-cache"), d.DirectPaths())...)
}

func removeAll(paths ...string) (err error) {
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

func (d Dir) usedToken() string { return d.path("used-token") }

// UsedToken is the ID of the token that a guest last proved its cluster with, "" if there is none.
func (d Dir) UsedToken() string {
	id, _ := os.ReadFile(d.usedToken())
	return string(id)
}

// NoteUsedToken stores that ID, which is not secret.
func (d Dir) NoteUsedToken(id string) error {
	return atomicfile.Write(d.usedToken(), []byte(id), atomicfile.Durable)
}

// Mark is an empty file that says something about the directory's peer.
type Mark string

// The marks that there are.
const (
	Founded   Mark = "founded"   // it has founded the store
	Witness   Mark = "witness"   // it is one, and stays what it has joined as
	Restoring Mark = "restoring" // a backup is being restored here
	Moved     Mark = "moved"     // the directory was moved to another machine for good
	Left      Mark = "left"      // its peer has left a cluster: it founds none by itself
	Removed   Mark = "removed"   // its peer was removed from its cluster
	Demoted   Mark = "demoted"   // its peer was made a guest, and has yet to delete its keys and replicas
)

// Path is the file of a mark.
func (d Dir) Path(mark Mark) string { return d.path(string(mark)) }

// Has reports whether a mark is there.
func (d Dir) Has(mark Mark) (bool, error) {
	_, err := os.Stat(d.path(string(mark)))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Set puts a mark there.
func (d Dir) Set(mark Mark) error { return os.WriteFile(d.path(string(mark)), nil, 0o600) }

// Clear takes a mark away.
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

// SaveSeeds writes them down for the next start.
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
