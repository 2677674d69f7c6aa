package adminapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"syscall"

	"shoal/internal/renamed"
	"shoal/peer/wire/finding"
	"shoal/peer/wire/levelcheck"
)

// ErrNotRunning means that no peer serves the socket.
var ErrNotRunning = errors.New("no peer runs on this data directory")

// ErrUnknownCall means that the peer does not have the call. A peer of the last release lacks the calls that this release has added.
var ErrUnknownCall = errors.New("the peer on this host is an older version that does not support this command")

// ErrConnectionLost means that a call has begun, and its result is unknown.
var ErrConnectionLost = errors.New("the connection to the peer was lost before the operation finished")

// Client calls a peer.
type Client struct {
	socket string
	http   http.Client
	// remote is the URL of RemotePath if the client uses the Kubernetes API instead of the socket.
	remote string
}

// NewClient returns a client for the socket at path. It connects at the first call, and works with a peer of any release.
func NewClient(path string) *Client {
	c := &Client{socket: path}
	c.http.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var dialer net.Dialer
		return dialer.DialContext(ctx, "unix", path)
	}}
	return c
}

// NewClientOver returns a client that uses a given transport, for simulations.
func NewClientOver(transport http.RoundTripper) *Client {
	return &Client{socket: "peer", http: http.Client{Transport: transport}}
}

// Status returns the peer's view of the cluster.
func (c *Client) Status(ctx context.Context) (*Status, error) {
	var status Status
	return &status, c.get(ctx, statusPath, &status)
}

// Diagnose is Status with the problems of workloads and other objects. A guest does not serve the call, and so returns its Status.
func (c *Client) Diagnose(ctx context.Context) (*Status, error) {
	var status Status
	err := c.get(ctx, diagnosisPath, &status)
	if errors.Is(err, ErrUnknownCall) {
		return c.Status(ctx)
	}
	return &status, err
}

// Goroutines returns the stack traces of the peer's process, as text.
func (c *Client) Goroutines(ctx context.Context) ([]byte, error) {
	response, err := c.do(ctx, http.MethodGet, "/debug/pprof/goroutine?debug=1", nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}

// Images lists the images on this host.
func (c *Client) Images(ctx context.Context) ([]Image, error) {
	var images []Image
	return images, c.get(ctx, imagesPath, &images)
}

// ExplainPlacement returns where the scheduler would place a pod, and why not on the other nodes.
func (c *Client) ExplainPlacement(ctx context.Context, namespace, pod string) (*Placement, error) {
	var placement Placement
	query := url.Values{"namespace": {namespace}, "pod": {pod}}
	return &placement, c.get(ctx, placementPath+"?"+query.Encode(), &placement)
}

// ImportImage uploads an image tarball, and calls progress for each line that the peer reports.
func (c *Client) ImportImage(ctx context.Context, tarball io.Reader, progress func(string)) ([]Image, error) {
	return c.stream(ctx, imagesPath, tarball, progress)
}

// Leave takes the peer out of its cluster.
func (c *Client) Leave(ctx context.Context, progress func(string)) error {
	_, err := c.stream(ctx, leavePath, http.NoBody, progress)
	return err
}

// Settings lists the cluster's settings.
func (c *Client) Settings(ctx context.Context) ([]Setting, error) {
	var settings []Setting
	err := c.get(ctx, settingsPath, &settings)
	for i := range settings {
		settings[i].Name = renamed.Setting(settings[i].Name) // For 0.7: its peers list the former names.
	}
	return settings, err
}

// Set changes a setting.
func (c *Client) Set(ctx context.Context, name, value string, progress func(string)) error {
	return c.change(ctx, settingsPath, change{Name: name, Value: value}, progress)
}

// Keys lists the keys that all peers share.
func (c *Client) Keys(ctx context.Context) ([]Key, error) {
	var keys []Key
	return keys, c.get(ctx, keysPath, &keys)
}

// Rotate replaces a key that all peers share. With finish, the previous key is no longer accepted.
func (c *Client) Rotate(ctx context.Context, key string, finish bool, progress func(string)) error {
	return c.change(ctx, keysPath, change{Name: key, Finish: finish}, progress)
}

// RevokePeer bans a peer permanently, and replaces every key that it knows.
func (c *Client) RevokePeer(ctx context.Context, peer string, progress func(string)) error {
	return c.change(ctx, revokePath, change{Name: peer}, progress)
}

// CheckRevoke returns the error with which RevokePeer would fail, and changes nothing.
func (c *Client) CheckRevoke(ctx context.Context, peer string) (revocation Revocation, err error) {
	err = c.get(ctx, revokePath+"?"+url.Values{"peer": {peer}}.Encode(), &revocation)
	return revocation, err
}

// SetTrust makes a peer Trusted or a Guest. Without apply it reports what it would do.
func (c *Client) SetTrust(ctx context.Context, peer, trust string, apply bool, progress func(string)) error {
	return c.change(ctx, trustPath, change{Name: peer, Value: trust, Apply: apply}, progress)
}

// Audit runs the checks of the CIS Kubernetes Benchmark.
func (c *Client) Audit(ctx context.Context) ([]finding.Result, error) {
	var results []finding.Result
	return results, c.get(ctx, auditPath, &results)
}

// Losses finds the shards without quorum.
func (c *Client) Losses(ctx context.Context) ([]Loss, error) {
	var losses []Loss
	return losses, c.get(ctx, lossesPath, &losses)
}

// Recover rebuilds shards without quorum from the replicas on this host.
func (c *Client) Recover(ctx context.Context, shards []uint64, progress func(string)) error {
	return c.change(ctx, recoverPath, change{Shards: shards}, progress)
}

// Hint passes the peer addresses at which other peers may be found.
func (c *Client) Hint(ctx context.Context, addresses []string) error {
	return c.change(ctx, hintPath, change{Addresses: addresses}, func(string) {})
}

// Backup passes the stream of a backup to use. The caller must discard the data unless Backup returns nil.
func (c *Client) Backup(ctx context.Context, passphrase string, use func(io.Reader) error) error {
	body, err := json.Marshal(change{Passphrase: passphrase})
	if err != nil {
		return err
	}
	response, err := c.do(ctx, http.MethodPost, backupPath, bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	err = use(response.Body)
	if _, drained := io.Copy(io.Discard, response.Body); drained != nil {
		return fmt.Errorf("the connection to the peer was lost before the backup was complete: %w", drained)
	}
	return cmp.Or(trailerError(response), err) // the peer's error explains more than use's error about a truncated stream
}

// trailerError is the error of a call that serveBytes has served. Call it at the end of the body.
func trailerError(response *http.Response) error {
	if failed := response.Trailer.Get(errorTrailer); failed != "" {
		return errors.New(failed)
	}
	return nil
}

// Backups lists the cluster's scheduled backups.
func (c *Client) Backups(ctx context.Context) (*BackupStatus, error) {
	var backups BackupStatus
	return &backups, c.get(ctx, backupsPath, &backups)
}

// MakeBackup runs the scheduled backup now.
func (c *Client) MakeBackup(ctx context.Context, progress func(string)) error {
	_, err := c.stream(ctx, backupsPath, http.NoBody, progress)
	return err
}

func (c *Client) change(ctx context.Context, path string, request any, progress func(string)) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	_, err = c.stream(ctx, path, bytes.NewReader(body), progress)
	return err
}

func (c *Client) do(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, cmp.Or(c.remote, "http://peer")+path, body)
	if err != nil {
		return nil, err
	}
	return c.send(request)
}

// send sends a request, and turns every response other than 200 into an error.
func (c *Client) send(request *http.Request) (*http.Response, error) {
	response, err := c.http.Do(request)
	if ctx := request.Context(); err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return nil, fmt.Errorf("the peer had not responded yet: %w", context.Cause(ctx))
	}
	if c.remote != "" {
		if err := remoteError(response, err); err != nil {
			return nil, err
		}
	}
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return nil, c.notRunning()
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("only root may use the peer's socket %s: use sudo", c.socket)
	case errors.Is(err, context.DeadlineExceeded):
		return nil, fmt.Errorf("the peer on this host is not responding: check its log (journalctl -u peer): %w", err)
	case err != nil:
		return nil, fmt.Errorf("request to the peer: %w", err)
	}
	if response.StatusCode == http.StatusOK {
		return response, nil
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusNotFound || response.StatusCode == http.StatusMethodNotAllowed {
		return nil, ErrUnknownCall
	}
	var refused event
	if err := json.NewDecoder(response.Body).Decode(&refused); err != nil || refused.Error == "" {
		return nil, fmt.Errorf("the peer responded with HTTP status %s", response.Status)
	}
	if response.StatusCode == levelcheck.Status {
		return nil, LevelError(refused.Error)
	}
	return nil, errors.New(refused.Error)
}

// notRunning returns ErrNotRunning with advice, which depends on whether the directory has a peer's data. A user who runs the
// command on a laptop must not be advised to start a peer there.
func (c *Client) notRunning() error {
	if _, err := os.Stat(filepath.Join(filepath.Dir(c.socket), "identity")); err != nil {
		return fmt.Errorf("%w (%s), and no peer's data is there: this command talks to the local peer, so run it on a peer's host, or use "+
			"--data-dir. To create a cluster, run `peer setup`. To try one, run `peer lab`, and then the export line that it prints",
			ErrNotRunning, c.socket)
	}
	return fmt.Errorf("%w (%s): start it with `systemctl start peer`, or by hand with `peer join`", ErrNotRunning, c.socket)
}

func (c *Client) get(ctx context.Context, path string, result any) error {
	response, err := c.do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(result); err != nil {
		return fmt.Errorf("cannot read the peer's response: %w", err)
	}
	return nil
}

func (c *Client) stream(ctx context.Context, path string, body io.Reader, progress func(string)) ([]Image, error) {
	response, err := c.do(ctx, http.MethodPost, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	decoder := json.NewDecoder(response.Body)
	for {
		var e event
		if err := decoder.Decode(&e); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConnectionLost, err)
		}
		switch {
		case e.Error != "":
			return nil, errors.New(e.Error)
		case e.Done:
			return e.Images, nil
		default:
			progress(e.Progress)
		}
	}
}
