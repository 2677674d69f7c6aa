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

	"shoal/peer/ops/cis/finding"
	"shoal/peer/state/setting"
)

// ErrNotRunning means that no peer serves the socket.
var ErrNotRunning = errors.New("no peer runs on this data directory")

// ErrUnknownCall means that the peer is of a version that does not know what it was asked.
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

// NewClient is a client of the socket at path. It connects at the first call.
func NewClient(path string) *Client {
	c := &Client{socket: path}
	c.http.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var dialer net.Dialer
		return dialer.DialContext(ctx, "unix", path)
	}}
	return c
}

// NewClientOver is a client over a given transport, for simulations.
func NewClientOver(transport http.RoundTripper) *Client {
	return &Client{socket: "peer", http: http.Client{Transport: transport}}
}

// Status asks for the peer's view of the cluster.
func (c *Client) Status(ctx context.Context) (*Status, error) {
	var status Status
	return &status, c.get(ctx, statusPath, &status)
}

// Diagnose is Status with the problems of workloads and other objects. An older peer answers with Status alone.
func (c *Client) Diagnose(ctx context.Context) (*Status, error) {
	var status Status
	err := c.get(ctx, diagnosisPath, &status)
	if errors.Is(err, ErrUnknownCall) {
		return c.Status(ctx)
	}
	return &status, err
}

// Goroutines are the stacks of the peer's process, as text: what it waits for.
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

// ExplainPlacement asks where a pod goes and why, and why not elsewhere.
func (c *Client) ExplainPlacement(ctx context.Context, namespace, pod string) (*Placement, error) {
	var placement Placement
	query := url.Values{"namespace": {namespace}, "pod": {pod}}
	return &placement, c.get(ctx, placementPath+"?"+query.Encode(), &placement)
}

// ImportImage sends a tarball and hands every progress line on.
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
	return renamed(settings, setting.CurrentName), err
}

// Set changes a setting.
func (c *Client) Set(ctx context.Context, name, value string, progress func(string)) error {
	return c.change(ctx, settingsPath, change{Name: setting.WireName(name), Value: value}, progress)
}

// Keys lists the keys that all peers share.
func (c *Client) Keys(ctx context.Context) ([]Key, error) {
	var keys []Key
	return keys, c.get(ctx, keysPath, &keys)
}

// Rotate replaces a key that all peers share; with finish, the one before it counts no more.
func (c *Client) Rotate(ctx context.Context, key string, finish bool, progress func(string)) error {
	return c.change(ctx, keysPath, change{Name: key, Finish: finish}, progress)
}

// RevokePeer refuses a peer for good and replaces every key that it knows.
func (c *Client) RevokePeer(ctx context.Context, peer string, progress func(string)) error {
	return c.change(ctx, shutOutPath, change{Name: peer}, progress)
}

// CheckRevoke returns why RevokePeer would refuse a peer's name, nil if it would not. Errors: ErrUnknownCall of older peers.
func (c *Client) CheckRevoke(ctx context.Context, peer string) (revocation Revocation, err error) {
	err = c.get(ctx, shutOutPath+"?"+url.Values{"peer": {peer}}.Encode(), &revocation)
	return revocation, err
}

// SetTrust makes a peer Trusted or a Guest. Without apply it reports what it would do.
func (c *Client) SetTrust(ctx context.Context, peer, trust string, apply bool, progress func(string)) error {
	return c.change(ctx, trustPath, change{Name: peer, Value: trust, Apply: apply}, progress)
}

// Audit goes through the CIS Kubernetes Benchmark.
func (c *Client) Audit(ctx context.Context) ([]finding.Result, error) {
	var results []finding.Result
	return results, c.get(ctx, auditPath, &results)
}

// Losses finds the shards without quorum.
func (c *Client) Losses(ctx context.Context) ([]Loss, error) {
	var losses []Loss
	return losses, c.get(ctx, lossesPath, &losses)
}

// Recover makes shards go on from the copies on this host.
func (c *Client) Recover(ctx context.Context, shards []uint64, progress func(string)) error {
	return c.change(ctx, recoverPath, change{Shards: shards}, progress)
}

// Hint tells the peer of addresses at which others may be.
func (c *Client) Hint(ctx context.Context, addresses []string) error {
	return c.change(ctx, hintPath, change{Addresses: addresses}, func(string) {})
}

// Backup hands the stream of a backup to use. What use has read is only a backup if Backup returns nil.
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
	return cmp.Or(trailerError(response), err) // the peer's error says more than what use made of half a stream
}

// trailerError is the error of a call that serveBytes has served. Call it at the end of the body.
func trailerError(response *http.Response) error {
	if failed := response.Trailer.Get(errorTrailer); failed != "" {
		return errors.New(failed)
	}
	return nil
}

// Backups lists the backups that the cluster made by itself.
func (c *Client) Backups(ctx context.Context) (*BackupStatus, error) {
	var backups BackupStatus
	return &backups, c.get(ctx, backupsPath, &backups)
}

// MakeBackup makes one of them now.
func (c *Client) MakeBackup(ctx context.Context, progress func(string)) error {
	_, err := c.stream(ctx, backupsPath, http.NoBody, progress)
	return err
}

func (c *Client) change(ctx context.Context, path string, what any, progress func(string)) error {
	body, err := json.Marshal(what)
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

// send makes a request, and turns every answer but a good one into an error.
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
	return nil, errors.New(refused.Error)
}

// notRunning says what to do, which depends on whether there ever was a peer: a command typed on a laptop must not found a
// cluster there.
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
