package adminapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
)

// RemotePath is the path of the Kubernetes API below which some of the admin calls are served.
const RemotePath = "/shoal-admin"

// probePath does nothing. It tells a client whether the API takes its calls.
const probePath = "/v1/probe"

// Remote serves the calls about the whole cluster. It leaves out those that issue or replace keys, and those that act on the peer's own host,
// such as leaving and recovery. The caller authenticates; isAdministrator authorizes.
func Remote(calls Calls, isAdministrator func(*http.Request) bool) http.Handler {
	mux := http.NewServeMux()
	handleStatusAndSettings(mux, calls)
	handleBackups(mux, calls)
	handleChecks(mux, calls.Checks)
	handleDisks(mux, calls.Disks)
	handleVolumeData(mux, calls.VolumeData)
	handleVolumes(mux, calls.Volumes)
	handlePlacements(mux, calls.Placements)
	handleGet(mux, probePath, func(context.Context) (struct{}, error) { return struct{}{}, nil })
	return http.StripPrefix(RemotePath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isAdministrator(r) {
			refuse(w, http.StatusForbidden, ErrNotAdministrator)
			return
		}
		if r.URL.Path != importPath {
			r.Body = http.MaxBytesReader(w, r.Body, maxRemoteRequest)
		}
		mux.ServeHTTP(w, r)
	}))
}

// LongRunning reports whether a request below RemotePath may run for as long as its data takes, and so is exempt from the API's
// timeout.
func LongRunning(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Path != RemotePath+settingsPath
}

// maxRemoteRequest is far more than the largest setting, a bundle of certificates.
const maxRemoteRequest = 3 << 20

// ErrNotAdministrator is the API's response to other users. Settings name buckets and mail accounts, and a backup holds every Secret.
var ErrNotAdministrator = errors.New("this command needs an administrator's kubeconfig (the role cluster-admin, or the group system:masters)")

// ErrNotRemote means that the server does not serve a call below RemotePath.
var ErrNotRemote = errors.New("the server is no peer, or does not serve this command: check the kubeconfig's context, or run the command on a node")

// NewRemoteClient is a client of the Kubernetes API at server. Only the calls of Remote work.
func NewRemoteClient(authenticated *http.Client, server string) *Client {
	return &Client{http: *authenticated, remote: server + RemotePath}
}

// IsRemote reports whether the client uses the Kubernetes API instead of this host's socket.
func (c *Client) IsRemote() bool { return c.remote != "" }

// Probe returns nil if the API accepts this user, and serves all calls of Remote.
func (c *Client) Probe(ctx context.Context) error { return c.get(ctx, probePath, &struct{}{}) }

// remoteError explains the failures that happen before a request reaches Remote. It closes the body of such a response.
func remoteError(response *http.Response, err error) error {
	if err != nil {
		return fmt.Errorf("no peer is reachable: %w", errors.Unwrap(err)) // without url.Error's repetition of the request
	}
	err = map[int]error{
		http.StatusUnauthorized: errors.New("the cluster does not accept the kubeconfig's credentials: they may have expired or been revoked"),
		http.StatusForbidden:    ErrNotAdministrator,
		http.StatusNotFound:     ErrNotRemote,
	}[response.StatusCode]
	if err != nil {
		_ = response.Body.Close()
	}
	return err
}
