// Package registry is the cluster's OCI registry, of which every peer runs an equal part. docs/design/registry.md describes the design.
//
//	distribution   the HTTP API
//	catalog        Images and ImageTags in the store; their types are in imageapi
//	replicas       each blob on two hosts
//	blobs          the files of one host
//	retention      which images garbage collection deletes
//
// This package connects them, runs the maintenance loop, and resolves the images of the node's pods.
package registry

import (
	"context"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"shoal/internal/rules/imagename"
	"shoal/mesh/membership"
	"shoal/peer/health/problems"
	"shoal/peer/registry/distribution"
	"shoal/peer/registry/replicas"
)

// Catalog is the registry's view of the store.
type Catalog interface {
	distribution.Catalog
	// Used passes the references to the registry in the cluster's objects to found.
	Used(ctx context.Context, found func(...imagename.Name)) error
	Platforms(ctx context.Context) ([]string, error)
	PublicHost(ctx context.Context) (string, error)
}

// Hosts implements replicas.Hosts by gossip.
type Hosts struct {
	Members func() []membership.Member
}

// Alive implements replicas.Hosts.
func (h Hosts) Alive() (ids []string) {
	for _, member := range h.Members() {
		if member.Tags.Registry && member.Belongs() && member.Status == membership.Alive {
			ids = append(ids, member.PeerID)
		}
	}
	return ids
}

// Name implements replicas.Hosts.
func (h Hosts) Name(peerID string) string {
	for _, member := range h.Members() {
		if member.PeerID == peerID {
			return member.Name
		}
	}
	return peerID
}

// count returns how many hosts, live or not, can store blobs.
func (h Hosts) count() (capable int) {
	for _, member := range h.Members() {
		if member.Tags.Registry && member.Belongs() {
			capable++
		}
	}
	return capable
}

// Config is what the registry needs of its peer.
type Config struct {
	Catalog  Catalog
	Access   distribution.Access
	Replicas *replicas.Set
	Hosts    Hosts
	// Leads reports whether this peer does the work that one peer does for the whole cluster.
	Leads func() bool
	// KeepDeleted returns the setting keep-deleted.
	KeepDeleted func(ctx context.Context) (time.Duration, error)
	// Now is the cluster clock.
	Now func() time.Time
	Log *slog.Logger
}

// Registry is one peer's part.
type Registry struct {
	config Config
	server *distribution.Server

	degraded     atomic.Bool // a push got only one replica since the last round
	single, lost atomic.Pointer[problems.Line]
	collected    time.Time // owned by Maintain
}

// New starts nothing; Run does.
func New(config Config) *Registry {
	r := &Registry{config: config}
	r.server = &distribution.Server{Catalog: config.Catalog, Access: config.Access, Cluster: cluster{r}, Replicas: config.Replicas, Log: config.Log}
	return r
}

// Before serves /v2/ and passes other paths to next.
func (r *Registry) Before(next http.Handler) http.Handler { return r.server.Before(next) }

// Handle serves the other peers.
func (r *Registry) Handle(mux *http.ServeMux) {
	r.config.Replicas.Handle(mux)
	r.server.Handle(mux)
}

// Problems are the lines for `peer status` that the last round of maintenance found.
func (r *Registry) Problems() (lines []problems.Line) {
	for _, line := range []*problems.Line{r.single.Load(), r.lost.Load()} {
		if line != nil {
			lines = append(lines, *line)
		}
	}
	return lines
}

// cluster implements distribution.Cluster. What it cannot read only costs a hint to the client.
type cluster struct{ *Registry }

// Platforms implements distribution.Cluster.
func (c cluster) Platforms(ctx context.Context) []string {
	platforms, err := c.config.Catalog.Platforms(ctx)
	if err != nil {
		return nil
	}
	return platforms
}

// PublicHost implements distribution.Cluster.
func (c cluster) PublicHost(ctx context.Context) string {
	host, _ := c.config.Catalog.PublicHost(ctx)
	return host
}

// Degraded implements distribution.Cluster.
func (c cluster) Degraded() bool {
	if c.config.Hosts.count() < replicas.Wanted {
		return false
	}
	c.degraded.Store(true)
	return true
}
