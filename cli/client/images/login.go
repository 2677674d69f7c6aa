package images

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"strings"

	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"k8s.io/client-go/rest"

	"shoal/cli/client/connect"
	"shoal/internal/rules/imagename"
)

// Login is what other tools need to use the registry.
type Login struct {
	// Login has the password as Token. Expires is zero for a token from the kubeconfig.
	imagename.Login
	// Host is the setting ui-host, or else the address of the API.
	Host string
	// CA is the cluster's CA in PEM, which tools must trust. It is nil for ui-host.
	CA []byte
	// NameMismatch says that the peer's certificate does not cover Host.
	NameMismatch bool
}

// Login exchanges the kubeconfig's client certificate for a session token. A kubeconfig with a token gives that token.
func (c *Client) Login(ctx context.Context) (Login, error) {
	var bearer string
	config := rest.CopyConfig(c.config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { // the innermost wrapper sees tokens of files and plugins, too
		return connect.RoundTripper(func(request *http.Request) (*http.Response, error) {
			if token, ok := strings.CutPrefix(request.Header.Get("Authorization"), "Bearer "); ok {
				bearer = token
			}
			return next.RoundTrip(request)
		})
	})
	watched, err := New(config)
	if err != nil {
		return Login{}, err
	}
	response, err := watched.ping(ctx)
	if err != nil {
		return Login{}, plain(err)
	}
	login := Login{Host: response.Header.Get(imagename.PublicHostHeader)}
	if login.Host == "" {
		login.Host, login.CA = c.server.Host, c.config.CAData
		if len(login.CA) == 0 && c.config.CAFile != "" {
			if login.CA, err = os.ReadFile(c.config.CAFile); err != nil {
				return Login{}, err
			}
		}
		login.NameMismatch = response.TLS != nil && response.TLS.PeerCertificates[0].VerifyHostname(c.server.Hostname()) != nil
	}
	if bearer != "" {
		login.User, login.Token = "token", bearer
		return login, nil
	}
	login.Login, err = c.session(ctx)
	return login, plain(err)
}

func (c *Client) session(ctx context.Context) (session imagename.Login, err error) {
	response, err := c.do(ctx, http.MethodPost, imagename.LoginPath)
	if err != nil {
		return session, err
	}
	defer response.Body.Close()
	if err := transport.CheckError(response, http.StatusOK); err != nil {
		return session, err
	}
	if err := json.NewDecoder(response.Body).Decode(&session); err != nil || session.Token == "" {
		return session, errors.Join(errors.New("the registry sent no token"), err)
	}
	return session, nil
}
