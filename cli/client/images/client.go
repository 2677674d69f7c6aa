package images

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"

	"shoal/internal/rules/imagename"
	"shoal/internal/warning"
)

// Client reaches the registry of one cluster at the address of its API, with the credentials of a kubeconfig.
type Client struct {
	// Progress receives a line for each uploaded layer, retry and warning. It may be nil, and is called by one goroutine at a time.
	Progress func(line string)
	// Insecure lists other registries that may use plain HTTP or an untrusted certificate.
	Insecure []string
	// Logins, by registry, are tried if this machine's login is missing or refused.
	Logins map[string]authn.AuthConfig

	config    *rest.Config
	server    *url.URL
	transport http.RoundTripper
	saying    sync.Mutex
	// publicHost is the setting ui-host, as of the last ping.
	publicHost atomic.Pointer[string]
}

// New returns a client. It sends no request yet.
func New(config *rest.Config) (*Client, error) {
	server, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, err
	}
	next, err := rest.TransportFor(config)
	if err != nil {
		return nil, err
	}
	c := &Client{config: config, server: server}
	c.transport = toServer{server, next, c.say}
	return c, nil
}

// toServer sends requests for imagename.Host to the API server. It refuses other hosts, which must not get the cluster's credentials.
type toServer struct {
	server *url.URL
	next   http.RoundTripper
	say    func(format string, args ...any)
}

// RoundTrip implements http.RoundTripper.
func (t toServer) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Host != imagename.Host {
		if request.Body != nil {
			request.Body.Close()
		}
		return nil, fmt.Errorf("the registry redirected to %s", request.URL.Host)
	}
	sent := request.Clone(request.Context())
	sent.Host, sent.URL.Scheme, sent.URL.Host = "", t.server.Scheme, t.server.Host
	sent.URL.Path, sent.URL.RawPath = strings.TrimSuffix(t.server.Path, "/")+request.URL.Path, ""
	response, err := t.next.RoundTrip(sent)
	if response != nil {
		response.Request = request                                             // relative locations resolve against it
		warnings, _ := utilnet.ParseWarningHeaders(response.Header["Warning"]) // malformed ones are dropped
		for _, header := range warnings {
			t.say("%s", warning.Relayed.Linef("%s", header.Text))
		}
	}
	return response, err
}

// options turn the library's retries off, because Push repeats as a whole.
func (c *Client) options(ctx context.Context) []remote.Option {
	return []remote.Option{remote.WithContext(ctx), remote.WithTransport(c.transport), remote.WithRetryBackoff(remote.Backoff{Steps: 1})}
}

func (c *Client) do(ctx context.Context, method, path string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, "https://"+imagename.Host+path, nil)
	if err != nil {
		return nil, err
	}
	return (&http.Client{Transport: c.transport}).Do(request)
}

// ErrNoRegistry is the error for a server without a registry.
var ErrNoRegistry = errors.New("the server has no registry, so it is no peer: check the kubeconfig's context")

// ping returns the response to GET /v2/, without its body.
func (c *Client) ping(ctx context.Context) (*http.Response, error) {
	response, err := c.do(ctx, http.MethodGet, "/v2/")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	unknownPath := response.StatusCode == http.StatusNotFound || response.StatusCode == http.StatusForbidden
	if unknownPath && response.Header.Get("Docker-Distribution-API-Version") == "" {
		return nil, ErrNoRegistry
	}
	if err := transport.CheckError(response, http.StatusOK); err != nil {
		return nil, err
	}
	c.publicHost.Store(new(response.Header.Get(imagename.PublicHostHeader)))
	return response, nil
}

// localName replaces another hostname of the cluster's registry in ref by imagename.Host. Otherwise the image would look private, and its
// login, which is a token with all of the user's permissions, would be offered as a pull secret.
func (c *Client) localName(ctx context.Context, ref string) (string, error) {
	host, rest, _ := strings.Cut(ref, "/")
	if host == imagename.Host || !strings.Contains(rest, "/") {
		return ref, nil
	}
	if c.publicHost.Load() == nil {
		if _, err := c.ping(ctx); err != nil {
			return "", plain(err)
		}
	}
	if host = strings.TrimSuffix(strings.ToLower(host), ":443"); host == *c.publicHost.Load() || host == strings.TrimSuffix(c.server.Host, ":443") {
		return imagename.Host + "/" + rest, nil
	}
	return ref, nil
}

// Platforms returns the platforms of the cluster's nodes, sorted, such as linux/amd64. It needs no permission to list nodes.
func (c *Client) Platforms(ctx context.Context) ([]string, error) {
	response, err := c.ping(ctx)
	if err != nil {
		return nil, plain(err)
	}
	return splitList(response.Header.Get(imagename.PlatformsHeader)), nil
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// registryError prints only the registry's message, without the request's URL.
type registryError struct{ cause *transport.Error }

// Error implements error.
func (e registryError) Error() string { return e.cause.Errors[0].Message }

// Unwrap returns the library's error.
func (e registryError) Unwrap() error { return e.cause }

func plain(err error) error {
	if cause, ok := errors.AsType[*transport.Error](err); ok && len(cause.Errors) > 0 && cause.Errors[0].Message != "" {
		return registryError{cause}
	}
	return err
}
