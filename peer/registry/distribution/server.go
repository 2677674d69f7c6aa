// Package distribution serves the OCI distribution API (https://github.com/opencontainers/distribution-spec) under /v2/.
//
// The library ociserver speaks the protocol. This package authorizes each request, forwards it to the peer that has its upload, and
// implements the library's backend over the catalog and the replicas. A repository is NAMESPACE/APP. A blob is visible in a namespace only
// if one of the namespace's Images lists it, or if the namespace has uploaded or mounted it.
package distribution

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"strings"

	"cuelabs.dev/go/oci/ociregistry"
	"cuelabs.dev/go/oci/ociregistry/ociserver"
	"github.com/opencontainers/go-digest"

	"shoal/internal/rules/imagename"
	"shoal/peer/registry/replicas"
	"shoal/peer/wire/imageapi"
)

// Catalog stores the Images and ImageTags. Reads of one object return imageapi.ErrNotFound; lists take "" for all namespaces.
type Catalog interface {
	Namespace(ctx context.Context, name string) (imageapi.Namespace, error)
	Image(ctx context.Context, namespace, app string, d digest.Digest) (imageapi.Image, error)
	Images(ctx context.Context, namespace string) ([]imageapi.Image, error)
	Tag(ctx context.Context, namespace, app, tag string) (imageapi.Tag, error)
	Tags(ctx context.Context, namespace string) ([]imageapi.Tag, error)
	// Quota returns the bytes that the Images of a namespace may have, or imageapi.NoQuota.
	Quota(ctx context.Context, namespace string) (int64, error)
	// PutImage and PutTag create an object or replace its spec.
	PutImage(ctx context.Context, image imageapi.Image) error
	PutTag(ctx context.Context, tag imageapi.Tag) error
	// DeleteImage and DeleteTag fail if the object has changed since it was read.
	DeleteImage(ctx context.Context, image imageapi.Image) error
	DeleteTag(ctx context.Context, tag imageapi.Tag) error
}

// Access is the API server's authentication and authorization.
type Access interface {
	// Authenticate audits a request as the verb on the image name, and passes it to known with the user in its context, or to unknown.
	Authenticate(w http.ResponseWriter, r *http.Request, verb, namespace, name string, known http.Handler, unknown func(reason error))
	// Authorize returns the reason why the user of ctx may not use the verb on the images of a namespace.
	Authorize(ctx context.Context, verb, namespace string) error
	// Login returns a token for the user of a request with a client certificate.
	Login(r *http.Request) (imagename.Login, error)
}

// Cluster describes the cluster around the registry.
type Cluster interface {
	// Platforms are those of the nodes, sorted.
	Platforms(ctx context.Context) []string
	// PublicHost is the setting ui-host, or "".
	PublicHost(ctx context.Context) string
	// Degraded is called after a push that got only one replica. It reports whether the cluster normally has a second host.
	Degraded() bool
}

// Server is the distribution API of one peer.
type Server struct {
	Catalog  Catalog
	Access   Access
	Cluster  Cluster
	Replicas *replicas.Set
	Log      *slog.Logger
}

// Before serves /v2/ and passes other paths to next. The registry is outside the API server's request timeout, which would cut uploads.
func (s *Server) Before(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v2" && !strings.HasPrefix(r.URL.Path, "/v2/") {
			next.ServeHTTP(w, r)
			return
		}
		header := w.Header()
		header.Set("Docker-Distribution-API-Version", "registry/2.0")
		// Users choose the content, and the web UI has the same origin.
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Content-Security-Policy", "sandbox")
		route := parseRoute(r.Method, r.URL.Path)
		known := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, route) })
		s.Access.Authenticate(w, r, route.verb, route.namespace, route.app, known, func(reason error) {
			header.Set("WWW-Authenticate", `Basic realm="shoal"`)
			s.writeError(w, r, refuse(ociregistry.ErrUnauthorized, "%v: run `peer image login`, or use a Kubernetes token as the password", reason))
		})
	})
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request, route route) {
	c := &call{Server: s, route: route, header: w.Header(), offset: -1}
	var err error
	switch {
	case route.kind == pingRoute:
		w.Header().Set(imagename.PlatformsHeader, strings.Join(s.Cluster.Platforms(r.Context()), ","))
		w.Header().Set(imagename.PublicHostHeader, s.Cluster.PublicHost(r.Context()))
		c.delegate(w, r)
	case route.kind == catalogRoute: // authorized per namespace
		c.delegate(w, r)
	case route.kind == loginRoute:
		err = s.login(w, r)
	case route.err != nil:
		err = route.err
	default:
		if err = s.Access.Authorize(r.Context(), route.verb, route.namespace); err != nil {
			err = refuse(ociregistry.ErrDenied, "%v", err)
		} else {
			err = c.serveRepository(w, r)
		}
	}
	if err != nil {
		s.writeError(w, r, err)
	}
}

func (s *Server) login(w http.ResponseWriter, r *http.Request) error {
	login, err := s.Access.Login(r)
	if err != nil {
		return refuse(ociregistry.ErrDenied, "%v", err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	return json.NewEncoder(w).Encode(login)
}

// call is one authorized request, and the library's backend for it. Its methods ignore the repository that the library passes, and use the
// one that was authorized.
type call struct {
	*ociregistry.Funcs // nil: what call does not implement is unsupported
	*Server
	route
	header http.Header

	owner    string            // the namespace's UID
	offset   int64             // where the request's chunk begins; -1 if it does not say
	manifest imageapi.Manifest // the body of a manifest's PUT
	failure  error             // of the body or the disk; the library keeps only its text

	emptyPage bool // the request asks for 0 names, which the library takes for all
}

// serveRepository handles what the library lacks or gets wrong, and delegates the rest.
func (c *call) serveRepository(w http.ResponseWriter, r *http.Request) error {
	if err := c.enterNamespace(r.Context()); err != nil {
		return err
	}
	r = r.Clone(r.Context())
	r.Body = withIdleTimeout(w, r.Body)
	var err error
	switch {
	case c.kind == uploadRoute && c.reference != "":
		return c.serveUpload(w, r)
	case c.kind == manifestRoute && r.Method == http.MethodPut:
		err = c.readManifest(r)
	case c.kind == blobRoute && r.Method == http.MethodDelete:
		err = withStatus(http.StatusMethodNotAllowed, "UNSUPPORTED", "blobs cannot be deleted: garbage collection removes those of deleted manifests")
	case c.kind == blobRoute && strings.HasPrefix(r.Header.Get("Range"), "bytes=-"):
		r.Header.Del("Range") // the library refuses a suffix range, and HTTP allows ignoring it
	}
	if err == nil {
		c.delegate(w, r)
	}
	return err
}

func (c *call) enterNamespace(ctx context.Context) error {
	namespace, err := c.Catalog.Namespace(ctx, c.namespace)
	switch {
	case errors.Is(err, imageapi.ErrNotFound):
		return refuse(ociregistry.ErrNameUnknown, "namespace %[1]s does not exist: create it with `peer create namespace %[1]s`", c.namespace)
	case err != nil:
		return err
	case c.verb == imageapi.VerbPush && namespace.Terminating:
		return refuse(ociregistry.ErrDenied, "namespace %s is being deleted", c.namespace)
	}
	c.owner = namespace.UID
	return nil
}

// The backend returns these errors to get a response that the library cannot give.
var (
	errNoMount     = errors.New("the blob cannot be mounted")
	errNoReferrers = errors.New("the manifest has no referrers")
	errNoNames     = errors.New("the page of the list is empty")
)

func (c *call) delegate(w http.ResponseWriter, r *http.Request) {
	c.emptyPage = r.URL.Query().Get("n") == "0"
	ociserver.New(c, &ociserver.Options{DebugID: "registry", WriteError: func(w http.ResponseWriter, r *http.Request, err error) {
		switch {
		case errors.Is(err, errNoMount): // the specification wants an ordinary upload then
			r.URL.RawQuery = ""
			c.delegate(w, r)
		case errors.Is(err, errNoReferrers): // the library would write null for the list
			writeEmptyIndex(w, r)
		case errors.Is(err, errNoNames): // likewise
			c.writeEmptyPage(w)
		case c.failure != nil:
			c.writeError(w, r, c.failure)
		default:
			c.writeError(w, r, err)
		}
	}}).ServeHTTP(w, r)
}
