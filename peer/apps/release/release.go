// Package release serves the API group release.shoal.io, and runs the controller that marks a revision good or rolls it back.
//
// Every object is read and written by an ordinary API request on behalf of the user, so authorization, admission and audit apply to each. The
// writes of one revision and its record share one transaction. The server's own permissions are used only for records, discovery, status
// and the facts that a conversion needs, and to create and delete previews.
// docs/design/releases.md has the design.
package release

import (
	"context"
	"log/slog"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/consensus/store"
	"shoal/internal/diskspace"
	"shoal/internal/rules/guest"
	"shoal/peer/api/loopback"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/peer/state/records"
	"shoal/placement/replvol"
)

// API is the API server of this peer.
type API interface {
	// Loopback configures a client with all permissions.
	Loopback() *rest.Config
	// OnBehalfOf configures a client with a user's permissions. Its requests join the transaction of their context.
	OnBehalfOf(user.Info) *rest.Config
	// Transact commits all writes that collect makes with its context, or none.
	Transact(ctx context.Context, author string, collect func(context.Context) error) error
	May(context.Context, authorizer.Attributes) bool
	RevokedSince(user string, authenticated time.Time) error
	Aggregated(schema.GroupVersion) bool
	// KeptSecret returns the last replaced version of a Secret, with a nil value if none is kept.
	KeptSecret(ctx context.Context, key string) (store.KV, error)
	// DropKeptSecrets deletes the kept versions of a namespace's Secrets.
	DropKeptSecrets(ctx context.Context, namespace string) error
}

// History is the history of the API's objects.
type History interface {
	State(ctx context.Context, scope history.Scope, at store.Revision) ([]store.KV, error)
	Changes(ctx context.Context, scope history.Scope, after, upTo store.Revision, noted bool) ([]history.Change, store.Revision)
	Namespaces(ctx context.Context) (history.Namespaces, error)
	Kept() bool
}

// Config is what the service needs from its peer. All fields are required.
type Config struct {
	API     API
	History History
	// Records has the previews and the settings.
	Records *records.Records
	// BackupsOff reports that the cluster makes no backups. It may be nil.
	BackupsOff func(context.Context) bool
	// Volume returns the record of a replicated volume, or nil. It may be nil.
	Volume func(name string) *replvol.Record
	// VolumeDisk measures the disk of a local volume. It may be nil.
	VolumeDisk func(ctx context.Context, node, volume string) (diskspace.Usage, error)
	// Settings reads the settings on which manifests depend. It may be nil.
	Settings func(context.Context) (Settings, error)
	// LastKnown is lastknown.Cache.Objects. It may be nil.
	LastKnown func(prefixes ...string) (objects []feed.Object, known bool)
	// Now is the cluster's clock.
	Now func() time.Time
	Log *slog.Logger
}

// Settings are those on which the manifests of a Compose project depend.
type Settings struct {
	AddressPool     bool
	GuestNamespaces guest.Namespaces
}

// Service is the release API of one peer. [Service.Run] is for the leader of the meta shard.
type Service struct {
	Config
	// own has all permissions and joins transactions.
	own    kubernetes.Interface
	custom dynamic.Interface
}

// New returns the service. It starts nothing.
func New(config Config) (*Service, error) {
	privileged := config.API.OnBehalfOf(loopback.Privileged())
	own, err := kubernetes.NewForConfig(privileged)
	if err != nil {
		return nil, err
	}
	custom, err := dynamic.NewForConfig(privileged)
	return &Service{Config: config, own: own, custom: custom}, err
}
