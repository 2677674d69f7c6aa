// Package volumeadmin implements `peer volume` on a peer: it lists, repairs, restores and deletes volumes, and reports their metrics.
package volumeadmin

import (
	"context"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/volume/migrate"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/placement/replvol"
	"shoal/runtime/filetree"
	"shoal/runtime/replvol/control"
)

// Service administers the cluster's replicated and local volumes.
type Service struct {
	Self    *pki.Peer
	Members interface{ IsAlive(peerID string) bool }
	Backups interface {
		// LastItems returns what the last backup has of each volume, by the volume's name.
		LastItems(ctx context.Context) map[string]backupplan.Item
	}
	Pulls adminapi.PullCalls
	// InvitedNamespaces returns the namespaces whose pods may run on guests.
	InvitedNamespaces func(ctx context.Context, client kubernetes.Interface) (map[string]bool, error)
	// Serving fails on a witness, and while the peer starts.
	Serving func() (*Host, error)
}

// Host is what the service needs of a peer's node and API server. A simulated machine has only a Client.
type Host struct {
	Agent
	Client  kubernetes.Interface
	Volumes *records.Volumes
	// Files is [migrate.Files.Do].
	Files func(ctx context.Context, at migrate.Location, op filetree.Operation, in io.Reader, out io.Writer) error
}

// Agent manages the replicas on this host. *agent.Host implements it.
type Agent interface {
	PersistentVolume(ctx context.Context, volume string) (*corev1.PersistentVolume, error)
	IOStats(ctx context.Context) (map[string]*control.IOStats, error)
	Rewrap(ctx context.Context, r *replvol.Record, key []byte, passphrase string) error
	CanRestore(ctx context.Context, r *replvol.Record) error
	Restore(ctx context.Context, name string, seal *replvol.Seal, extents io.Reader) error
	Import(ctx context.Context, r replvol.Record, extents io.Reader, ready func() error) error
}

// pollInterval is how often a command checks the progress that it waits for.
const pollInterval = 200 * time.Millisecond

// replicaHost is Serving for the calls that need the records of replicated volumes.
func (s Service) replicaHost() (*Host, error) {
	host, err := s.Serving()
	if err != nil {
		return nil, err
	}
	return host, host.Volumes.CheckKnown()
}

// records returns nil while the records cannot be read.
func (s Service) records() []*replvol.Record {
	if host, err := s.replicaHost(); err == nil {
		return host.Volumes.All()
	}
	return nil
}

func (s Service) isAlive(m *replvol.Member) bool {
	return m.Host == s.Self.ID || s.Members.IsAlive(m.Host)
}
