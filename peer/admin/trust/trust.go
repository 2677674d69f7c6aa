// Package trust changes who holds the cluster's keys: `peer rotate`, `peer revoke` and `peer set-trust`.
package trust

import (
	"context"
	"log/slog"
	"time"

	"k8s.io/client-go/kubernetes"

	"shoal/peer/pki"
	"shoal/peer/state/keyring"
	"shoal/peer/state/records"
	"shoal/placement/departure"
)

// Service rotates the shared keys, and revokes, promotes and demotes other peers.
type Service struct {
	Self       *pki.Peer
	Records    *records.Records
	Keyring    Keyring
	Departures Departures
	Members    interface{ IsAlive(peerID string) bool }
	Calls      interface {
		Post(ctx context.Context, peerID, path string, request, response any) error
	}
	// Now reads the cluster clock.
	Now func() time.Time
	Log *slog.Logger
	// Client fails on a witness, and while the peer starts.
	Client func() (kubernetes.Interface, error)
}

// Keyring distributes the shared keys. *keyring.Keyring implements it.
type Keyring interface {
	Standing(ctx context.Context) (keyring.Standing, error)
	Change(ctx context.Context, alter func(*pki.Cluster) (*pki.Cluster, error)) error
}

// Departures removes full peers without a loss of quorum. maintenance.Service implements it.
type Departures interface {
	CheckLeave(ctx context.Context, node string, progress func(string), accept ...departure.Reason) (departure.Verdict, error)
	CheckNoStrandedVolumes(ctx context.Context, client kubernetes.Interface, name string) error
	CheckExpulsion(ctx context.Context, name string) error
	Expel(ctx context.Context, client kubernetes.Interface, id, name string, progress func(string)) error
}

// pollInterval is how often a command checks the progress that it waits for.
const pollInterval = 200 * time.Millisecond
