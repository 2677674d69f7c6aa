package adminapi

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// VolumeDataCalls list local and replicated volumes, and move their files. The Kubernetes API offers them too. A claim is NAMESPACE/CLAIM.
type VolumeDataCalls interface {
	// List returns the replicated volumes, and ListLocal the local ones.
	List(ctx context.Context) ([]Volume, error)
	ListLocal(ctx context.Context) ([]Volume, error)
	// Export writes the files of a claim as a tar archive. What was written is complete only if the error is nil.
	Export(ctx context.Context, claim string, to io.Writer) error
	// Import replaces the files of a claim with an uncompressed tar archive.
	Import(ctx context.Context, request VolumeImport, tarball io.Reader, progress func(string)) error
	// Reset gives a local volume whose directory is lost an empty one. It changes the volume only if sure.
	Reset(ctx context.Context, claim string, sure bool, progress func(string)) error
	// Migrate moves the files of claims to another storage class or node.
	Migrate(ctx context.Context, request VolumeMigration, progress func(string)) error
}

// VolumeMigration moves claims together: either all get their new volumes, or none does.
type VolumeMigration struct {
	Claims []ClaimTarget `json:"claims,omitempty"`
	// Restart stops the pods that use the claims, and waits for their successors. Without it, no pod may use the claims.
	Restart *PodRestart `json:"restart,omitempty"`
	// KeepSource retains the source volumes afterwards, whatever their reclaim policies were.
	KeepSource bool `json:"keepSource,omitempty"`
	// Abort rolls an unfinished migration back.
	Abort bool `json:"abort,omitempty"`
	// DryRun only reports what would happen.
	DryRun bool `json:"dryRun,omitempty"`
	// InUse limits a dry run to the volumes, and lets it pass although pods use the claims.
	InUse bool `json:"inUse,omitempty"`
	// CallID is a random string that lets the migration continue if the connection is lost. Cancelling the call still interrupts it.
	CallID string `json:"callID,omitempty"`
}

// ClaimTarget describes the new volume of a claim. By default Class, Node and Size are those of its present one.
type ClaimTarget struct {
	// Claim is NAMESPACE/NAME.
	Claim string `json:"claim"`
	Class string `json:"class,omitempty"`
	Node  string `json:"node,omitempty"`
	Size  string `json:"size,omitempty"`
}

// PodRestart configures how a migration stops and restarts the pods of its claims.
type PodRestart struct {
	// Timeout bounds each wait for pods.
	Timeout time.Duration `json:"timeout"`
	// StopFirst are workloads, as "KIND NAMESPACE/NAME", that stop stage by stage before the others.
	StopFirst     [][]string `json:"stopFirst,omitempty"`
	IgnoreBudgets bool       `json:"ignoreBudgets,omitempty"`
	// AllowOutage migrates although the pods cannot start afterwards, and does not wait for them.
	AllowOutage bool `json:"allowOutage,omitempty"`
}

// VolumeImport has the arguments of `peer volume import`.
type VolumeImport struct {
	Claim, Node           string
	Replace, OutsideLinks bool
}

const (
	localVolumesPath = volumesPath + "/local"
	exportPath       = volumesPath + "/export" // ?claim=…
	importPath       = volumesPath + "/import" // ?claim=…&node=…&replace=…&outsideLinks=…
	resetPath        = volumesPath + "/reset"
	migratePath      = volumesPath + "/migrate"
	interruptPath    = migratePath + "/interrupt"
)

// handleVolumeData serves calls that the Kubernetes API offers too.
func handleVolumeData(mux *http.ServeMux, volumes VolumeDataCalls) {
	if !offered(mux, volumes != nil, volumesPath, localVolumesPath, exportPath, importPath, resetPath, migratePath, interruptPath) {
		return
	}
	handleGet(mux, volumesPath, volumes.List)
	handleGet(mux, localVolumesPath, volumes.ListLocal)
	mux.HandleFunc("POST "+exportPath, func(w http.ResponseWriter, r *http.Request) {
		serveBytes(w, func() error { return volumes.Export(r.Context(), r.URL.Query().Get("claim"), w) })
	})
	mux.HandleFunc("POST "+importPath, func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		request := VolumeImport{
			Claim: query.Get("claim"), Node: query.Get("node"),
			Replace: query.Get("replace") == "true", OutsideLinks: query.Get("outsideLinks") == "true",
		}
		streamUpload(w, r, func(progress func(string)) ([]Image, error) {
			return nil, volumes.Import(r.Context(), request, r.Body, progress)
		})
	})
	handleChange(mux, resetPath, func(ctx context.Context, c change, progress func(string)) error {
		return volumes.Reset(ctx, c.Name, c.Apply, progress)
	})
	migrations := new(detachedCalls)
	handleChange(mux, migratePath, func(ctx context.Context, request VolumeMigration, progress func(string)) error {
		return migrations.run(ctx, request.CallID, func(ctx context.Context) error { return volumes.Migrate(ctx, request, progress) })
	})
	handleChange(mux, interruptPath, migrations.interrupt)
}

// VolumeData returns the calls that list volumes and move their files.
func (c *Client) VolumeData() VolumeDataCalls { return volumeDataClient{c} }

type volumeDataClient struct{ *Client }

func (c volumeDataClient) List(ctx context.Context) (all []Volume, err error) {
	err = c.get(ctx, volumesPath, &all)
	return all, err
}

func (c volumeDataClient) ListLocal(ctx context.Context) (all []Volume, err error) {
	err = c.get(ctx, localVolumesPath, &all)
	return all, err
}

func (c volumeDataClient) Export(ctx context.Context, claim string, to io.Writer) error {
	response, err := c.do(ctx, http.MethodPost, exportPath+"?"+url.Values{"claim": {claim}}.Encode(), http.NoBody)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(to, response.Body); err != nil {
		return err
	}
	return trailerError(response)
}

func (c volumeDataClient) Import(ctx context.Context, request VolumeImport, tarball io.Reader, progress func(string)) error {
	query := url.Values{
		"claim": {request.Claim}, "node": {request.Node}, "replace": {strconv.FormatBool(request.Replace)},
		"outsideLinks": {strconv.FormatBool(request.OutsideLinks)},
	}
	_, err := c.stream(ctx, importPath+"?"+query.Encode(), tarball, progress)
	return err
}

func (c volumeDataClient) Reset(ctx context.Context, claim string, sure bool, progress func(string)) error {
	return c.change(ctx, resetPath, change{Name: claim, Apply: sure}, progress)
}

// interruptTimeout bounds the wait after Ctrl-C.
const interruptTimeout = 5 * time.Second

func (c volumeDataClient) Migrate(ctx context.Context, request VolumeMigration, progress func(string)) error {
	err := c.change(ctx, migratePath, request, progress)
	if err != nil && ctx.Err() != nil && request.CallID != "" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), interruptTimeout)
		defer cancel()
		_ = c.change(ctx, interruptPath, change{Name: request.CallID}, progress) // otherwise the migration goes on, which loses nothing
	}
	return err
}
