// Package releases is the client of the release API: plan, commit and wait. It builds on every operating system.
package releases

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"shoal/internal/rules/protocol"
	"shoal/internal/sleep"
	"shoal/peer/wire/releaseapi"
)

// ErrNoPeer is returned if the server has no release API.
var ErrNoPeer = errors.New("the server has no release API, so it is no peer: check the kubeconfig's context")

// ErrOlderPeer is returned if the request has an option that is new in this release, and the peer still runs the last one.
var ErrOlderPeer = errors.New("the peer that was asked is too old for this request, so nothing was changed: upgrade all peers")

// ErrUnknownOutcome is returned if a commit was sent but no response arrived.
var ErrUnknownOutcome = errors.New("the cluster did not confirm the commit, so it applied all of it or none: run the command again to see which")

// Client calls the release API for one namespace.
type Client struct {
	// RetryFor is how long a commit or a wait continues while the cluster is unreachable.
	RetryFor time.Duration
	// Interval is the time between two requests of a wait or a retry.
	Interval time.Duration
	// Origin and GitCommit, if set, are recorded with the revisions that Commit creates.
	Origin    *releaseapi.Origin
	GitCommit *releaseapi.GitCommit
	// AllowEmpty is releaseapi.AllowEmptyParameter.
	AllowEmpty bool
	// JobTimeout is how long a commit waits for a running Job of the release, unless InterruptJobs is set. Out, if set, is told of the wait.
	JobTimeout    time.Duration
	InterruptJobs bool
	Out           io.Writer
	// Redact, if set, hides secrets in the diagnoses and log lines of a wait.
	Redact func(string) string

	rest      rest.Interface
	namespace string
}

// New returns a client for the releases of a namespace.
func New(config *rest.Config, namespace string) (*Client, error) {
	config = dynamic.ConfigFor(config)
	config.QPS = -1
	client, err := rest.UnversionedRESTClientFor(config)
	if err != nil {
		return nil, err
	}
	return &Client{
		RetryFor: time.Minute, Interval: 250 * time.Millisecond, JobTimeout: releaseapi.DefaultTimeout, rest: client, namespace: namespace,
	}, nil
}

// Plan returns what Commit would do, and writes nothing. The error of a refused request lists all problems, one per line.
func (c *Client) Plan(ctx context.Context, name string, request releaseapi.Request) (*releaseapi.Result, error) {
	return c.post(ctx, request, true, releaseapi.Releases, name)
}

// Commit commits the request that the plan was made for. If the connection is lost, Commit repeats the request, which is applied at most once.
// Errors: as for Plan; a conflict (apierrors.IsConflict) if the plan is outdated; ErrUnknownOutcome.
func (c *Client) Commit(ctx context.Context, name string, request releaseapi.Request, plan *releaseapi.Result) (*releaseapi.Result, error) {
	request.Base, request.ID = plan.Base, rand.Text()
	return c.commit(ctx, request, releaseapi.Releases, name)
}

// PlanUndo is Plan for an undo.
func (c *Client) PlanUndo(ctx context.Context, request releaseapi.UndoRequest) (*releaseapi.Result, error) {
	return c.post(ctx, request, true, releaseapi.Undos)
}

// CommitUndo is Commit for an undo.
func (c *Client) CommitUndo(ctx context.Context, request releaseapi.UndoRequest, plan *releaseapi.Result) (*releaseapi.Result, error) {
	request.Base, request.ID = plan.Base, rand.Text()
	return c.commit(ctx, request, releaseapi.Undos)
}

// Get returns a revision of a release, or with 0 the latest. The error is apierrors.IsNotFound if there is none.
func (c *Client) Get(ctx context.Context, name string, revision int) (*releaseapi.Release, error) {
	request := c.request(http.MethodGet, releaseapi.Releases, name).Timeout(readTimeout)
	if revision > 0 {
		request.Param("revision", strconv.Itoa(revision))
	}
	return decode[releaseapi.Release](request.Do(ctx))
}

// Current returns the revision that is applied now, with its manifests: the latest one, or after a rollback the good one. The error is
// apierrors.IsNotFound if the release does not exist or was removed.
func (c *Client) Current(ctx context.Context, name string) (*releaseapi.Release, error) {
	return decode[releaseapi.Release](c.request(http.MethodGet, releaseapi.Releases, name).Param("current", "true").Timeout(readTimeout).Do(ctx))
}

// Storage describes the cluster's storage for a release, which need not exist.
func (c *Client) Storage(ctx context.Context, name string, volumes ...string) (releaseapi.Storage, error) {
	request := c.request(http.MethodGet, releaseapi.Releases, name).Param(releaseapi.StorageParameter, "true").Timeout(readTimeout)
	for _, volume := range volumes {
		request.Param(releaseapi.VolumeParameter, volume)
	}
	storage, err := decode[releaseapi.Storage](request.Do(ctx))
	if err != nil {
		return releaseapi.Storage{}, err
	}
	return *storage, nil
}

// Cluster describes the cluster for a release, which need not exist, with the routes of some hostnames.
func (c *Client) Cluster(ctx context.Context, name string, hosts []string) (*releaseapi.Cluster, error) {
	request := c.request(http.MethodGet, releaseapi.Releases, name).Param(releaseapi.ClusterParameter, "true").Timeout(readTimeout)
	for _, host := range hosts {
		request.Param(releaseapi.HostParameter, host)
	}
	return decode[releaseapi.Cluster](request.Do(ctx))
}

// Variables compares the stored variables of a release with its services. The result is empty with an error.
func (c *Client) Variables(ctx context.Context, name string) (*releaseapi.Variables, error) {
	request := c.request(http.MethodGet, releaseapi.Releases, name).Param(releaseapi.VariablesParameter, "true").Timeout(readTimeout)
	list, err := decode[releaseapi.Variables](request.Do(ctx))
	if err != nil {
		return &releaseapi.Variables{}, err
	}
	return list, nil
}

// List returns the recorded revisions of all releases in the namespace.
func (c *Client) List(ctx context.Context) ([]releaseapi.Release, error) {
	list, err := decode[releaseapi.List](c.request(http.MethodGet, releaseapi.Releases).Timeout(readTimeout).Do(ctx))
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// The timeouts detect a connection that was lost without a reset.
const (
	readTimeout  = 15 * time.Second
	writeTimeout = 2 * time.Minute
)

func (c *Client) request(method string, path ...string) *rest.Request {
	return c.rest.Verb(method).AbsPath(append([]string{releaseapi.Prefix, "namespaces", c.namespace}, path...)...)
}

func (c *Client) post(ctx context.Context, body any, dryRun bool, path ...string) (*releaseapi.Result, error) {
	data, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	request := c.request(http.MethodPost, path...).SetHeader("Content-Type", "application/json").Body(data).Timeout(writeTimeout)
	request.Param(releaseapi.LevelParameter, protocol.Current.Decimal())
	if c.Origin != nil {
		origin, _ := json.Marshal(c.Origin) // only strings
		request.Param(releaseapi.OriginParameter, string(origin))
	}
	if c.GitCommit != nil {
		commit, err := json.Marshal(c.GitCommit)
		if err != nil {
			return nil, fmt.Errorf("commit %s: %w", c.GitCommit, err)
		}
		request.Param(releaseapi.CommitParameter, string(commit))
	}
	if c.InterruptJobs {
		request.Param(releaseapi.InterruptParameter, "true")
	}
	if c.AllowEmpty {
		request.Param(releaseapi.AllowEmptyParameter, "true")
	}
	if dryRun {
		request.Param("dryRun", metav1.DryRunAll)
	}
	return decode[releaseapi.Result](request.Do(ctx))
}

// commit waits while a Job of the release runs.
func (c *Client) commit(ctx context.Context, body any, path ...string) (result *releaseapi.Result, err error) {
	blocked := func(err error) bool { return apierrors.ReasonForError(err) == releaseapi.ReasonJobRunning }
	var told sync.Once
	report := func(err error, _ time.Duration) {
		if c.Out != nil {
			told.Do(func() { fmt.Fprintln(c.Out, printable("Waiting: "+err.Error())) })
		}
	}
	err = sleep.Retry(ctx, sleep.Retries{Every: 4 * c.Interval, Timeout: c.JobTimeout, If: blocked, Report: report}, func() (err error) {
		result, err = c.commitOnce(ctx, body, path...)
		return err
	})
	switch {
	case !blocked(err):
		return result, err
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%w, so nothing was applied", err)
	}
	return nil, fmt.Errorf("%w after %s, so nothing was applied: wait for it, or stop it with --allow interrupt-job", err, c.JobTimeout)
}

func (c *Client) commitOnce(ctx context.Context, body any, path ...string) (result *releaseapi.Result, err error) {
	attempts := 0
	err = c.retry(ctx, func() error {
		attempts++
		result, err = c.post(ctx, body, false, path...)
		return err
	})
	// The undo of a change leaves no record with its ID, so a repeated request may conflict with its own first attempt.
	if err != nil && (transient(err) || attempts > 1 && path[0] == releaseapi.Undos && apierrors.ReasonForError(err) == metav1.StatusReasonConflict) {
		return nil, fmt.Errorf("%w (%w)", ErrUnknownOutcome, err)
	}
	return result, err
}

// retry repeats a call until it succeeds, is refused, or has failed for RetryFor.
func (c *Client) retry(ctx context.Context, call func() error) error {
	return sleep.Retry(ctx, sleep.Retries{Every: c.Interval, Timeout: c.RetryFor, If: transient}, call)
}

// transient reports whether an error leaves open what the server did, or may be temporary.
func transient(err error) bool {
	var status apierrors.APIStatus
	if errors.As(err, &status) {
		code := status.Status().Code
		return code == http.StatusTooManyRequests || code >= http.StatusInternalServerError && code != http.StatusInsufficientStorage
	}
	var untrusted *tls.CertificateVerificationError
	return !errors.Is(err, ErrNoPeer) && !errors.Is(err, ErrOlderPeer) && !errors.As(err, &untrusted)
}

func decode[T any](result rest.Result) (*T, error) {
	if err := result.Error(); err != nil {
		if apierrors.IsBadRequest(err) && strings.Contains(err.Error(), "read the request: json: unknown field") {
			return nil, fmt.Errorf("%w (%w)", ErrOlderPeer, err)
		}
		// The release API names what it did not find; a server without the API names nothing.
		var status apierrors.APIStatus
		if apierrors.IsNotFound(err) && errors.As(err, &status) {
			if details := status.Status().Details; details == nil || details.Name == "" {
				return nil, ErrNoPeer
			}
		}
		return nil, err
	}
	data, _ := result.Raw() // its error is the one above
	value := new(T)
	if err := json.Unmarshal(data, value); err != nil {
		return nil, fmt.Errorf("read the response of the release API: %w", err)
	}
	return value, nil
}
