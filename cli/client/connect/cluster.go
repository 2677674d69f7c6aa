package connect

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/cli/client/stdio"
)

// Flags select a cluster as kubectl's flags do. Commands that use the API embed them.
type Flags struct {
	Kubeconfig string `help:"The kubeconfig to use. Default: this host's, or kubectl's." placeholder:"FILE"`
	Context    string `help:"The kubeconfig's context to use." placeholder:"NAME"`
}

// Cluster is a connection to the API that fails over between the peers of the kubeconfig.
type Cluster struct {
	// Config is for client-go's clients.
	Config *rest.Config
	// HTTP sends the user's credentials. It has no timeout.
	HTTP *http.Client
	// Host is the base URL, without a trailing slash.
	Host string
	// Context is the name of the kubeconfig's context, by which the user knows the cluster.
	Context string
	// Namespace is the namespace of the context, or "default".
	Namespace string
}

// Load reads the kubeconfig, which is searched as for kubectl's verbs. The configuration does not fail over.
func (f Flags) Load(source *Source) (clientcmd.ClientConfig, *rest.Config, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = cmp.Or(f.Kubeconfig, source.Kubeconfig())
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: f.Context})
	config, err := loader.ClientConfig()
	if f.Kubeconfig == "" && (clientcmd.IsEmptyConfig(err) || errors.Is(err, fs.ErrNotExist)) {
		return nil, nil, source.Missing()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("kubeconfig: %w", err)
	}
	return loader, config, nil
}

// Connect reads the kubeconfig and chooses a reachable peer. If no peer is reachable, the first request reports it. So does a
// peer that is more than one release apart.
func (f Flags) Connect(source *Source) (*Cluster, error) {
	loader, config, err := f.Load(source)
	if err != nil {
		return nil, err
	}
	raw, err := loader.RawConfig()
	if err != nil {
		return nil, err
	}
	config = FailOver(func() clientcmd.ClientConfig { return loader })(config)
	config.Wrap(CheckLevel(config))
	config.WarningHandler = rest.NewWarningWriter(os.Stderr, rest.WarningWriterOptions{Deduplicate: true}) // the default prints log lines
	c := &Cluster{Config: config, Host: strings.TrimSuffix(config.Host, "/"), Context: cmp.Or(f.Context, raw.CurrentContext)}
	if err := source.CheckExpiry(raw, c.Context, config); err != nil {
		return nil, err
	}
	if c.Namespace, _, err = loader.Namespace(); err != nil {
		return nil, err
	}
	c.HTTP, err = rest.HTTPClientFor(config)
	return c, err
}

// Ask sends a request without a body and decodes the JSON response. path includes the query. A refusal returns the API's message.
func (c *Cluster) Ask(ctx context.Context, method, path string, result any) error {
	request, err := http.NewRequestWithContext(ctx, method, c.Host+path, nil)
	if err != nil {
		return err
	}
	response, err := c.HTTP.Do(request)
	if err != nil {
		return fmt.Errorf("no peer is reachable: %w", errors.Unwrap(err))
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusOK {
		return json.NewDecoder(response.Body).Decode(result)
	}
	return Refusal(response)
}

// Refusal reads the error from a failed response of the API.
func Refusal(response *http.Response) error {
	var status metav1.Status
	if json.NewDecoder(response.Body).Decode(&status) == nil && status.Message != "" {
		return errors.New(stdio.Plain(status.Message))
	}
	return errors.New("the API responded with " + response.Status)
}

// RoundTripper adapts a function to http.RoundTripper.
type RoundTripper func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f RoundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
