package adminapi

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"shoal/placement/departure"
)

const (
	departurePath   = "/v1/departure"   // ?node=…&kind=…
	maintenancePath = "/v1/maintenance" // DELETE takes ?node=…
	loseDataQuery   = "lose-data"
)

// MaintenanceCalls take a host out of service. Any full peer serves them for any peer or guest.
type MaintenanceCalls interface {
	// CheckDeparture checks whether a host can safely reboot or leave. It changes nothing.
	CheckDeparture(ctx context.Context, node string, kind departure.Kind) (departure.Verdict, error)
	// StartMaintenance records a host's maintenance, or returns the obstacles. A repeated request extends the record without
	// another check.
	StartMaintenance(ctx context.Context, request MaintenanceRequest) error
	// EndMaintenance deletes the record and reverts its cordon. It succeeds if there is no record, or no such peer.
	EndMaintenance(ctx context.Context, node string) error
}

// MaintenanceRequest starts or extends a host's maintenance.
type MaintenanceRequest struct {
	Node string         `json:"node"`
	Kind departure.Kind `json:"kind"` // Reboot or Leave
	// For is how long the record lasts unless it is extended, at most LongestMaintenance.
	For time.Duration `json:"for"`
	// Cordon makes the node unschedulable until the maintenance ends. A node that was already cordoned stays so afterwards.
	Cordon bool `json:"cordon,omitempty"`
	// Accept lists the obstacles that the caller deals with.
	Accept []departure.Reason `json:"accept,omitempty"`
}

// LongestMaintenance bounds how long an abandoned maintenance can keep a dead host's replicas from being replaced.
const LongestMaintenance = 24 * time.Hour

// Maintenance is a host's maintenance in progress.
type Maintenance struct {
	Kind  departure.Kind `json:"kind"`
	Since time.Time      `json:"since"`
	Until time.Time      `json:"until"`
}

// Rebooting reports whether the peer's maintenance is a reboot.
func (p PeerStatus) Rebooting() bool {
	return p.Maintenance != nil && p.Maintenance.Kind == departure.Reboot
}

func handleMaintenance(mux *http.ServeMux, calls MaintenanceCalls) {
	if !offered(mux, calls != nil, "GET "+departurePath, maintenancePath) {
		return
	}
	mux.HandleFunc("GET "+departurePath, func(w http.ResponseWriter, r *http.Request) {
		verdict, err := calls.CheckDeparture(r.Context(), r.FormValue("node"), departure.Kind(r.FormValue("kind")))
		respond(w, verdict, err)
	})
	handleChange(mux, maintenancePath, func(ctx context.Context, request MaintenanceRequest, _ func(string)) error {
		return calls.StartMaintenance(ctx, request)
	})
	mux.HandleFunc("DELETE "+maintenancePath, func(w http.ResponseWriter, r *http.Request) {
		respond(w, struct{}{}, calls.EndMaintenance(r.Context(), r.FormValue("node")))
	})
}

// CheckDeparture implements MaintenanceCalls.
func (c *Client) CheckDeparture(ctx context.Context, node string, kind departure.Kind) (verdict departure.Verdict, err error) {
	err = c.get(ctx, departurePath+"?"+url.Values{"node": {node}, "kind": {string(kind)}}.Encode(), &verdict)
	return verdict, err
}

// StartMaintenance implements MaintenanceCalls.
func (c *Client) StartMaintenance(ctx context.Context, request MaintenanceRequest) error {
	return c.change(ctx, maintenancePath, request, func(string) {})
}

// EndMaintenance implements MaintenanceCalls.
func (c *Client) EndMaintenance(ctx context.Context, node string) error {
	return c.discardBody(c.do(ctx, http.MethodDelete, maintenancePath+"?"+url.Values{"node": {node}}.Encode(), nil))
}

// LeaveLosingData is Leave for a host whose local volumes may be lost.
func (c *Client) LeaveLosingData(ctx context.Context, progress func(string)) error {
	_, err := c.stream(ctx, leavePath+"?"+loseDataQuery+"=true", http.NoBody, progress)
	return err
}
