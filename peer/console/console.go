// Package console is the backend of the web UI, `peer why` and `peer diff --since`. It serves the API group console.shoal.io and the UI's
// static files.
//
// The API server authenticates and authorizes each request first. A response is built only from objects that the user may list; current
// permissions also apply to the history. Without requests the package runs no goroutine and caches nothing.
package console

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/apis/apiserver"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/consensus"
	"shoal/internal/warning"
	"shoal/mesh/gateway/traffic"
	"shoal/peer/console/sso"
	"shoal/peer/diagnose"
	"shoal/peer/health/alerts"
	"shoal/peer/pki"
	"shoal/peer/state/history"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/stats"
)

// Config holds the console's dependencies.
type Config struct {
	// Name is the peer's name.
	Name    string
	Host    *consensus.Host
	Records *records.Records
	History *history.Reader
	Rights  interface {
		May(ctx context.Context, what authorizer.Attributes) bool
	}
	Access interface {
		SessionOf(r *http.Request) (pki.Session, error)
		SessionToken(session pki.Session) (string, error)
		OpenID() []apiserver.JWTAuthenticator
		CheckIDToken(ctx context.Context, issuer, token string) error
	}
	Cluster interface {
		Status(ctx context.Context) (*adminapi.Status, error)
		// Stale, Observe and Quorum return at once, from this peer's local state.
		Stale() *diagnose.Stale
		Observe() diagnose.Observed
		Quorum() []alerts.Condition
		Silences(ctx context.Context) []alerts.Silence
		PageHost(ctx context.Context) (string, error)
		// OIDCSettings is the data of the Secret sso.SecretName, or nil if it does not exist.
		OIDCSettings(ctx context.Context) (map[string][]byte, error)
	}
	Nodes interface {
		Usage(ctx context.Context, nodes []string) map[string]stats.Use
		Day(ctx context.Context, node string, uids []string) (stats.Curve, error)
		GatewayFailures(ctx context.Context, node string) ([]traffic.Failure, error)
		GatewayErrors(ctx context.Context, node string) ([]traffic.ServerErrors, error)
		GatewayRequests(ctx context.Context, node string, routes []string) ([]traffic.Minute, error)
		Listeners(ctx context.Context, node, podUID string) ([]netip.AddrPort, error)
		RoundTrip(ctx context.Context, from, to string) (time.Duration, error)
		VolumeUsage(ctx context.Context, node string, volumes []string) (map[string]int64, error)
	}
	Releases interface {
		Replicas(ctx context.Context, namespace, release string) (map[string]int32, error)
	}
	// Manual has the pages of the manual.
	Manual fs.FS
	// Unseal decrypts a stored Secret. It is used only for the records of releases.
	Unseal func(ctx context.Context, key string, sealed []byte) ([]byte, error)
	Admin  Admin
	Log    *slog.Logger
}

// Console is the web UI's backend on one peer.
type Console struct {
	Config
	live      live
	past      pastSnapshots
	status    recent[*adminapi.Status]
	silences  recent[[]alerts.Silence]
	usage     recent[map[string]stats.Use]
	backends  recent[diagnose.Backends]
	sso       sso.Client
	simulator chan struct{} // a semaphore: one simulation at a time
}

// New returns a Console. Background work that requests start stops when ctx is done, at the latest.
func New(ctx context.Context, config Config) *Console {
	return &Console{
		Config: config, live: live{lifetime: ctx, host: config.Host, unseal: config.Unseal}, simulator: make(chan struct{}, 1),
		status:   recent[*adminapi.Status]{lifetime: ctx, age: 3 * time.Second},
		silences: recent[[]alerts.Silence]{lifetime: ctx, age: 3 * time.Second},
		usage:    recent[map[string]stats.Use]{lifetime: ctx, age: stats.UseInterval / 2},
		backends: recent[diagnose.Backends]{lifetime: ctx, age: 2 * time.Second},
	}
}

// resources maps resource names to handlers. Namespaced resources are about a pod or a workload.
var resources = map[string]struct {
	answer func(*question) (any, error)
	named  bool
}{
	"overview": {answer: (*question).overview}, "rows": {answer: (*question).rows}, "ways": {answer: (*question).ways},
	"explanations": {(*question).explanation, true}, "curves": {(*question).curves, true}, "reach": {(*question).reach, true},
	"changes": {answer: (*question).changes}, "differences": {answer: (*question).differences}, "conditions": {answer: (*question).conditions},
	"state": {answer: (*question).state}, "forecasts": {answer: (*question).forecast}, "examples": {answer: (*question).examples},
	"links": {answer: (*question).link}, "manifests": {answer: (*question).manifests},
}

// parts are further responses, by RESOURCE/NAME. They are not resources of their own, because an upgraded cluster keeps the ClusterRole
// shoal:console that it was created with.
var parts = map[string]func(*question) (any, error){
	"state/peers": (*question).peers, "state/volumes": (*question).volumes, "state/backups": (*question).backups,
	"state/certificates": (*question).certificates, "state/settings": (*question).settings, "manifests/losses": (*question).losses,
	"overview/apps": (*question).apps, "overview/app": (*question).app, "overview/requests": (*question).requests,
	"overview/images": (*question).images, "state/disks": (*question).disks, "overview/operation": (*question).operation,
	"overview/volumes": (*question).volumeUsage,
}

// ServeHTTP serves the API group.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if stale := c.Cluster.Stale(); stale != nil { // kubectl prints it
		w.Header().Add("Warning", fmt.Sprintf("299 - %q", warning.Failed.Textf("%s", stale.Message)))
	}
	answer, err := c.answer(r)
	if err != nil {
		refuse(w, err)
		return
	}
	send(w, r, answer)
}

func (c *Console) answer(r *http.Request) (any, error) {
	info, _ := request.RequestInfoFrom(r.Context())
	user, known := request.UserFrom(r.Context())
	resource, served := resources[info.Resource]
	if part := parts[info.Resource+"/"+info.Name]; part != nil && info.Namespace == "" {
		resource.answer = part
	} else if resource.named != (info.Name != "") || resource.named && info.Namespace == "" {
		served = false
	}
	if !known || !served || !strings.HasPrefix(r.URL.Path, diagnose.Path) || info.Subresource != "" {
		return nil, apierrors.NewGenericServerResponse(http.StatusNotFound, info.Verb, schema.GroupResource{}, "", "", 0, false)
	}
	if posted := slices.Contains(diagnose.Posted, info.Resource); info.Verb == "watch" || posted && r.Method != http.MethodPost ||
		!posted && r.Method != http.MethodGet {
		return nil, apierrors.NewMethodNotSupported(schema.GroupResource{Group: diagnose.Group, Resource: info.Resource}, info.Verb)
	}
	q := &question{
		Console: c, ctx: r.Context(), request: r, query: r.URL.Query(), user: user, decided: map[right]bool{},
		about: diagnose.Ref{Kind: r.URL.Query().Get("kind"), Namespace: info.Namespace, Name: info.Name},
	}
	return resource.answer(q)
}

// refuse writes an error as a Kubernetes Status.
func refuse(w http.ResponseWriter, err error) {
	var known *apierrors.StatusError
	switch {
	case errors.As(err, &known):
	case errors.As(err, new(history.Unknown)):
		known = apierrors.NewResourceExpired(err.Error())
	default:
		known = apierrors.NewServiceUnavailable(err.Error())
	}
	status := known.Status()
	status.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(int(status.Code))
	_ = json.NewEncoder(w).Encode(status) // fails only if the client has disconnected
}

// send writes a response, or 304 if the client's ETag is current.
func send(w http.ResponseWriter, r *http.Request, answer any) {
	var body bytes.Buffer
	if err := json.NewEncoder(&body).Encode(answer); err != nil {
		refuse(w, apierrors.NewInternalError(err))
		return
	}
	sum := fnv.New64a()
	sum.Write(body.Bytes())
	tag, header := fmt.Sprintf(`"%x"`, sum.Sum64()), w.Header()
	header.Set("Content-Type", "application/json")
	header.Set("Cache-Control", "no-store")
	header.Set("ETag", tag)
	switch {
	case r.Header.Get("If-None-Match") == tag:
		w.WriteHeader(http.StatusNotModified)
	case body.Len() > 1<<10 && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip"):
		header.Set("Content-Encoding", "gzip")
		packed := gzip.NewWriter(w)
		_, _ = body.WriteTo(packed) // as above
		_ = packed.Close()
	default:
		_, _ = body.WriteTo(w)
	}
}
