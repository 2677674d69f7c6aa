package adminapi

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"shoal/placement/replvol"
)

// Volume is a replicated volume, a snapshot of one, or a local volume.
type Volume struct {
	Name string `json:"name"`
	// Local is set for a local volume, and Path is its directory. Its one entry in Copies names its node.
	Local bool   `json:"local,omitempty"`
	Path  string `json:"path,omitempty"`
	// Claim is NAMESPACE/NAME of the bound claim, or of the snapshot. If the volume is Released, it is the last claim that it had.
	Claim     string        `json:"claim"`
	Released  bool          `json:"released,omitempty"`
	Snapshot  bool          `json:"snapshot,omitempty"`
	Encrypted bool          `json:"encrypted,omitempty"`
	Size      int64         `json:"size"` // bytes
	Usage     replvol.Usage `json:"usage,omitzero"`
	// State and Message are those of the claim's condition. InSync of the Wanted replicas are in sync on reachable nodes.
	State   string `json:"state"`
	Message string `json:"message"`
	InSync  int    `json:"inSync"`
	Wanted  int    `json:"wanted"`
	// UsedOn is the node whose pods use the volume.
	UsedOn string       `json:"usedOn,omitempty"`
	Copies []VolumeCopy `json:"copies"`
	// BackedUp is the time of the last backup, and BackupBroken says why it cannot be restored. BackupFailed is the error of a later attempt.
	BackedUp     time.Time `json:"backedUp,omitzero"`
	BackupBroken string    `json:"backupBroken,omitempty"`
	BackupFailed string    `json:"backupFailed,omitempty"`
	// BackupDueSince is set while a backup is waiting or running.
	BackupDueSince time.Time `json:"backupDueSince,omitzero"`
	// KeyProblem says why the volume's Secret does not unlock it.
	KeyProblem string `json:"keyProblem,omitempty"`
}

// VolumeCopy is a replica of a volume.
type VolumeCopy struct {
	Node   string `json:"node"`
	InSync bool   `json:"inSync"`
	// Mended counts the damaged blocks that were repaired from other replicas.
	Mended int `json:"mended,omitempty"`
}

// VolumeRestore selects the target for restoring a replicated volume.
type VolumeRestore struct {
	// Volume is the volume to overwrite. With Create it is NAMESPACE/CLAIM of a claim that is missing or pending.
	Volume string
	Create bool
	// Class is the storage class of a claim that is created. The default is that of the backup.
	Class string
	// DryRun only checks the head of the backup against the target.
	DryRun bool
}

// VolumeCalls manage replicated volumes. A volume is given by its name, or as NAMESPACE/CLAIM.
type VolumeCalls interface {
	// Resolve returns the name of a volume. It is empty for a claim that is missing or pending.
	Resolve(ctx context.Context, volume string) (string, error)
	// Accept continues from a replica that is not in sync. It reports what would be lost, and changes the volume only if sure.
	Accept(ctx context.Context, volume, node string, sure bool, progress func(string)) error
	// Scrub reads all replicas and repairs damaged blocks.
	Scrub(ctx context.Context, volume string, progress func(string)) error
	// Delete deletes a volume that has no PersistentVolume.
	Delete(ctx context.Context, volume string, progress func(string)) error
	// Restore restores a backup from the stream that volumefile.Reader.Merge writes.
	Restore(ctx context.Context, to VolumeRestore, from io.Reader, progress func(string)) error
	// SetPassphrase changes the passphrase in a volume's Secret, for all volumes that use the Secret.
	SetPassphrase(ctx context.Context, volume string, passphrase []byte, progress func(string)) error
}

type passphraseChange struct {
	Volume     string `json:"volume"`
	Passphrase []byte `json:"passphrase"`
}

const (
	volumesPath    = "/v1/volumes"
	acceptPath     = volumesPath + "/accept"
	scrubPath      = volumesPath + "/scrub"
	deletePath     = volumesPath + "/delete"
	passphrasePath = volumesPath + "/passphrase"
)

// handleVolumes serves calls that the Kubernetes API offers too.
func handleVolumes(mux *http.ServeMux, volumes VolumeCalls) {
	if !offered(mux, volumes != nil, acceptPath, scrubPath, deletePath, passphrasePath) {
		return
	}
	handleChange(mux, acceptPath, func(ctx context.Context, c change, progress func(string)) error {
		return volumes.Accept(ctx, c.Name, c.Value, c.Finish, progress)
	})
	handleChange(mux, scrubPath, func(ctx context.Context, c change, progress func(string)) error {
		return volumes.Scrub(ctx, c.Name, progress)
	})
	handleChange(mux, deletePath, func(ctx context.Context, c change, progress func(string)) error {
		return volumes.Delete(ctx, c.Name, progress)
	})
	handleChange(mux, passphrasePath, func(ctx context.Context, c passphraseChange, progress func(string)) error {
		return volumes.SetPassphrase(ctx, c.Volume, c.Passphrase, progress)
	})
}

// handleVolumeRestores serves the process on this host that decrypts a backup.
func handleVolumeRestores(mux *http.ServeMux, volumes VolumeCalls) {
	if !offered(mux, volumes != nil, volumesPath+"/") {
		return
	}
	mux.HandleFunc("GET "+volumesPath+"/resolve", func(w http.ResponseWriter, r *http.Request) {
		name, err := volumes.Resolve(r.Context(), r.URL.Query().Get("volume"))
		respond(w, name, err)
	})
	for path, dryRun := range map[string]bool{"/restore": false, "/restore/check": true} {
		mux.HandleFunc("POST "+volumesPath+path, func(w http.ResponseWriter, r *http.Request) {
			query := r.URL.Query()
			to := VolumeRestore{Volume: query.Get("volume"), Create: query.Get("create") == "true", Class: query.Get("class"), DryRun: dryRun}
			streamUpload(w, r, func(progress func(string)) ([]Image, error) {
				return nil, volumes.Restore(r.Context(), to, r.Body, progress)
			})
		})
	}
}

// Volumes returns the calls about replicated volumes.
func (c *Client) Volumes() VolumeCalls { return volumeClient{c} }

type volumeClient struct{ *Client }

func (c volumeClient) Accept(ctx context.Context, volume, node string, sure bool, progress func(string)) error {
	return c.change(ctx, acceptPath, change{Name: volume, Value: node, Finish: sure}, progress)
}

func (c volumeClient) Scrub(ctx context.Context, volume string, progress func(string)) error {
	return c.change(ctx, scrubPath, change{Name: volume}, progress)
}

func (c volumeClient) Delete(ctx context.Context, volume string, progress func(string)) error {
	return c.change(ctx, deletePath, change{Name: volume}, progress)
}

func (c volumeClient) Resolve(ctx context.Context, volume string) (name string, err error) {
	err = c.get(ctx, volumesPath+"/resolve?"+url.Values{"volume": {volume}}.Encode(), &name)
	return name, err
}

func (c volumeClient) Restore(ctx context.Context, to VolumeRestore, from io.Reader, progress func(string)) error {
	path, query := volumesPath+"/restore", url.Values{"volume": {to.Volume}, "create": {strconv.FormatBool(to.Create)}, "class": {to.Class}}
	if to.DryRun {
		path += "/check"
	}
	_, err := c.stream(ctx, path+"?"+query.Encode(), from, progress)
	return err
}

func (c volumeClient) SetPassphrase(ctx context.Context, volume string, passphrase []byte, progress func(string)) error {
	return c.change(ctx, passphrasePath, passphraseChange{volume, passphrase}, progress)
}
